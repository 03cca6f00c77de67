"""The keys of the settings for backups and tiered storage."""

URL_KEY = "remote.storage.url"
TIERED_KEY = "remote.storage.enable"
BACKUP_KEYS = frozenset({URL_KEY, "backup.interval.ms", "backup.retention.ms", "backup.scrub.enable"})
