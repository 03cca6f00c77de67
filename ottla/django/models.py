"""The tables of `ottla.database.tables` as models of Django."""

from django.db import models


class InboxMessage(models.Model):
    """A message that has had its effect."""

    pk = models.CompositePrimaryKey("group_id", "message_id")
    group_id = models.CharField(max_length=255)
    message_id = models.CharField(max_length=400)
    seen_at = models.DateTimeField()

    class Meta:
        db_table = "ottla_inbox"
        indexes = (models.Index(fields=["group_id", "seen_at"], name="ottla_inbox_by_age"),)


class OutboxRecord(models.Model):
    """A record that is not sent yet. error: why its topic refused it; setting it to None sends the record again."""

    id = models.BigAutoField(primary_key=True)
    name = models.CharField(max_length=200, db_default="default")
    topic = models.CharField(max_length=255)
    key = models.BinaryField(null=True)
    value = models.BinaryField(null=True)
    headers = models.TextField()
    added_at = models.DateTimeField()
    deliver_at_ms = models.BigIntegerField(null=True)
    error = models.TextField(null=True)

    class Meta:
        db_table = "ottla_outbox"
        indexes = (models.Index(fields=["name", "id"], name="ottla_outbox_waiting", condition=models.Q(error=None)),)


class Lease(models.Model):
    """Names the process that sends an outbox."""

    name = models.CharField(max_length=255, primary_key=True)
    owner = models.CharField(max_length=32)
    beat = models.BigIntegerField()

    class Meta:
        db_table = "ottla_leases"
