"""Creates the tables of inbox and outbox."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Lease",
            fields=[
                ("name", models.CharField(max_length=255, primary_key=True, serialize=False)),
                ("owner", models.CharField(max_length=32)),
                ("beat", models.BigIntegerField()),
            ],
            options={"db_table": "ottla_leases"},
        ),
        migrations.CreateModel(
            name="InboxMessage",
            fields=[
                (
                    "pk",
                    models.CompositePrimaryKey(
                        "group_id", "message_id", blank=True, editable=False, primary_key=True, serialize=False
                    ),
                ),
                ("group_id", models.CharField(max_length=255)),
                ("message_id", models.CharField(max_length=400)),
                ("seen_at", models.DateTimeField()),
            ],
            options={
                "db_table": "ottla_inbox",
                "indexes": [models.Index(fields=["group_id", "seen_at"], name="ottla_inbox_by_age")],
            },
        ),
        migrations.CreateModel(
            name="OutboxRecord",
            fields=[
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("name", models.CharField(db_default="default", max_length=200)),
                ("topic", models.CharField(max_length=255)),
                ("key", models.BinaryField(null=True)),
                ("value", models.BinaryField(null=True)),
                ("headers", models.TextField()),
                ("added_at", models.DateTimeField()),
                ("deliver_at_ms", models.BigIntegerField(null=True)),
                ("error", models.TextField(null=True)),
            ],
            options={
                "db_table": "ottla_outbox",
                "indexes": [
                    models.Index(
                        condition=models.Q(("error", None)), fields=["name", "id"], name="ottla_outbox_waiting"
                    )
                ],
            },
        ),
    ]
