"""The blocking version of `ottla.Admin`."""

from typing import Self

from ottla.client.admin import Admin as AsyncAdmin
from ottla.client.blocking.background_loop import background, call_in_loop
from ottla.client.blocking.method import blocking
from ottla.client.security.client_config import BootstrapOrConfig


class Admin:
    """`ottla.Admin` with blocking methods."""

    def __init__(self, bootstrap: BootstrapOrConfig = None) -> None:
        self._client = background.run_blocking(call_in_loop(lambda: AsyncAdmin(bootstrap)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = blocking(AsyncAdmin.close)
    create_topic = blocking(AsyncAdmin.create_topic)
    delete_topic = blocking(AsyncAdmin.delete_topic)
    create_partitions = blocking(AsyncAdmin.create_partitions)
    topics = blocking(AsyncAdmin.topics)
    describe_cluster = blocking(AsyncAdmin.describe_cluster)
    topic_configs = blocking(AsyncAdmin.topic_configs)
    configs = blocking(AsyncAdmin.configs)
    alter_configs = blocking(AsyncAdmin.alter_configs)
    alter_topic_configs = blocking(AsyncAdmin.alter_topic_configs)
    config_resources = blocking(AsyncAdmin.config_resources)
    client_quotas = blocking(AsyncAdmin.client_quotas)
    alter_client_quotas = blocking(AsyncAdmin.alter_client_quotas)
    delete_records = blocking(AsyncAdmin.delete_records)
    delete_records_many = blocking(AsyncAdmin.delete_records_many)
    elect_leaders = blocking(AsyncAdmin.elect_leaders)
    reassign = blocking(AsyncAdmin.reassign)
    reassign_many = blocking(AsyncAdmin.reassign_many)
    reassignments = blocking(AsyncAdmin.reassignments)
    offsets = blocking(AsyncAdmin.offsets)
    schedule = blocking(AsyncAdmin.schedule)
    cancel_scheduled = blocking(AsyncAdmin.cancel_scheduled)
    list_scheduled = blocking(AsyncAdmin.list_scheduled)
    count_scheduled = blocking(AsyncAdmin.count_scheduled)
    trace_key = blocking(AsyncAdmin.trace_key)
    log_dir = blocking(AsyncAdmin.log_dir)
    read_stray_log = blocking(AsyncAdmin.read_stray_log)
    delete_stray_log = blocking(AsyncAdmin.delete_stray_log)
    start_scrub = blocking(AsyncAdmin.start_scrub)
    scrub_progress = blocking(AsyncAdmin.scrub_progress)
    accept_loss = blocking(AsyncAdmin.accept_loss)
    accept_remote_loss = blocking(AsyncAdmin.accept_remote_loss)
    unregister_broker = blocking(AsyncAdmin.unregister_broker)
    describe_quorum = blocking(AsyncAdmin.describe_quorum)
    add_voter = blocking(AsyncAdmin.add_voter)
    remove_voter = blocking(AsyncAdmin.remove_voter)
    transfer_quorum_leadership = blocking(AsyncAdmin.transfer_quorum_leadership)
    transactions = blocking(AsyncAdmin.transactions)
    describe_transaction = blocking(AsyncAdmin.describe_transaction)
    abort_transaction = blocking(AsyncAdmin.abort_transaction)
    hanging_transactions = blocking(AsyncAdmin.hanging_transactions)
    abort_hanging_transaction = blocking(AsyncAdmin.abort_hanging_transaction)
    group_positions = blocking(AsyncAdmin.group_positions)
    stop_obstacle = blocking(AsyncAdmin.stop_obstacle)
    update_metadata_level = blocking(AsyncAdmin.update_metadata_level)
    backup_status = blocking(AsyncAdmin.backup_status)
    restore_points = blocking(AsyncAdmin.restore_points)
    create_restore_point = blocking(AsyncAdmin.create_restore_point)
    verify_restore_point = blocking(AsyncAdmin.verify_restore_point)
    restore = blocking(AsyncAdmin.restore)
    acls = blocking(AsyncAdmin.acls)
    create_acls = blocking(AsyncAdmin.create_acls)
    delete_acls = blocking(AsyncAdmin.delete_acls)
    explain_access = blocking(AsyncAdmin.explain_access)
    users = blocking(AsyncAdmin.users)
    set_password = blocking(AsyncAdmin.set_password)
    delete_user = blocking(AsyncAdmin.delete_user)
    coordinator = blocking(AsyncAdmin.coordinator)
    groups = blocking(AsyncAdmin.groups)
    describe_group = blocking(AsyncAdmin.describe_group)
    describe_queue = blocking(AsyncAdmin.describe_queue)
    pause_group = blocking(AsyncAdmin.pause_group)
    resume_group = blocking(AsyncAdmin.resume_group)
    limit_group = blocking(AsyncAdmin.limit_group)
    plan_purge = blocking(AsyncAdmin.plan_purge)
    purge_group = blocking(AsyncAdmin.purge_group)
    delete_group = blocking(AsyncAdmin.delete_group)
    group_offsets = blocking(AsyncAdmin.group_offsets)
    alter_group_offsets = blocking(AsyncAdmin.alter_group_offsets)
    delete_group_offsets = blocking(AsyncAdmin.delete_group_offsets)
    remove_members = blocking(AsyncAdmin.remove_members)
