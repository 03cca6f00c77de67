"""Combines `OttlaTestCase` with Django's test cases."""

import django.conf
import django.test

from ottla.testing import OttlaTestCase

if not django.conf.settings.configured:
    django.conf.settings.configure()


class OrderTest(OttlaTestCase, django.test.SimpleTestCase):
    def test_an_order_is_sent(self):
        topic = self.cluster.topic()
        with django.test.override_settings(KAFKA=self.cluster.kafka, TOPIC=topic):
            self.cluster.send(django.conf.settings.TOPIC, ["apple"])
        assert len(self.cluster.read(topic)) == 1
