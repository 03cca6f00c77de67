"""What the simulator's checks make of a restore point whose own object is damaged."""

from unittest.mock import AsyncMock, Mock, patch

import pytest

from ottla.chaos.history import ViolationObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.storage import restores
from ottla.cluster.object_storage.backups import restore_points
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.object_store.store import DamagedObjectError, ObjectStoreError
from ottla.simulator.invariants.backups import BackupInvariants
from tests.simulation.brokers import connect_clients
from tests.simulation.object_storage.backed_up import URL, BackedUpCluster, backed_up_cluster

pytestmark = pytest.mark.virtual_time


async def upload_truncated_point(cluster: BackedUpCluster) -> None:
    stores = cluster.stores

    def truncate(where: str) -> None:
        stores.originals[where], modified_ms = stores.objects[where]
        stores.objects[where] = stores.originals[where][:-1], modified_ms

    with patch.multiple(stores, damage=truncate, damage_rate=1):
        await cluster.broker.object_storage.runtime.restore_points.create()


async def violations(cluster: BackedUpCluster) -> list[str]:
    scenario, recorder = Mock(seed=0, node_config={restores.URL_KEY: URL}), HistoryRecorder()
    target = Mock(cluster=cluster, grpc=connect_clients(cluster))
    with patch.object(restores, "TIMEOUT_S", 10.0):
        await restores.RestoreCheck(scenario, target, "", Mock(), recorder).end_backups()
    return [event.text for event in recorder.events if isinstance(event, ViolationObserved)]


@pytest.mark.parametrize("is_damaged_by_upload", [True, False])
async def test_only_a_restore_point_that_never_arrived_intact_is_excused(
    monkeypatch: pytest.MonkeyPatch, is_damaged_by_upload: bool
) -> None:
    monkeypatch.setattr(restore_points, "COLLECTION_INTERVAL_MS", 1)
    async with backed_up_cluster() as cluster:
        await cluster.back_up()
        with patch.object(Catalog, "_read", side_effect=ObjectStoreError("stopped")), pytest.raises(ObjectStoreError):
            await upload_truncated_point(cluster)
        await cluster.until_problem("delete this object")
        if is_damaged_by_upload:
            assert await violations(cluster) == []
        else:
            cluster.stores.never_intact.clear()
            (violation,) = await violations(cluster)
            assert "no healthy restore point within 10 s" in violation
            assert "delete this object" in violation


async def test_a_controller_must_delete_a_damaged_upload_and_not_commit_it() -> None:
    async with backed_up_cluster() as cluster:
        invariants = BackupInvariants(cluster)
        await cluster.back_up()
        with pytest.raises(DamagedObjectError):
            await upload_truncated_point(cluster)
        assert not cluster.stores.never_intact & cluster.stores.objects.keys()
        invariants.check_backups()
        with patch.object(Catalog, "_read", AsyncMock()), patch.object(restore_points.RestorePoints, "_expire"):
            await upload_truncated_point(cluster)
        with pytest.raises(AssertionError, match="is committed, but has not arrived intact"):
            invariants.check_backups()
