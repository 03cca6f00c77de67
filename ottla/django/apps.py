"""The configuration that Django loads for "ottla.django" in INSTALLED_APPS."""

from django.apps import AppConfig


class OttlaConfig(AppConfig):
    """The app with the tables of inbox and outbox."""

    name = "ottla.django"
    label = "ottla"
