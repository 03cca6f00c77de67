"""The subscriptions that `App.listen` creates."""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ottla.app.call_limits import CallLimits
from ottla.app.handlers.ack import Ack
from ottla.app.handlers.batch_handler import BatchHandler
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.handler import Handler
from ottla.app.handlers.message import Message
from ottla.app.schedules.schedule import Schedule
from ottla.retries import topic_names
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.core.retry_topics import RetryTopics, RetryTopicStep
from ottla.retries.dispatcher import DispatchSettings

Filter = Callable[[Message], bool]
BATCH_MAX = 2000
_FLAGS = {"a": re.ASCII, "i": re.IGNORECASE, "m": re.MULTILINE, "s": re.DOTALL, "x": re.VERBOSE}


class HandlerSettings(NamedTuple):
    """Settings that all handlers of a topic share."""

    retry: Retry
    concurrency: int
    ack: Ack
    batch: int
    step: RetryTopicStep | None = None
    """The topic's position among the retry topics, if the handler has any."""
    schedule: Schedule | None = None
    """The schedule of a function, if the topic contains its runs."""
    limits: CallLimits = CallLimits()
    dead_letter_expired: bool = False

    @property
    def dispatch_settings(self) -> DispatchSettings:
        """The dispatcher's settings."""
        limits = HandlerLimits(self.batch, together=True) if self.batch else HandlerLimits(self.concurrency)
        # In the main topic, a due time is a producer's header, which could hold up a key for ever.
        is_retry_topic = self.step is not None and self.step.number > 0
        return DispatchSettings(self.retry, limits, is_retry_topic, dead_letter_expired=self.dead_letter_expired)


class HandlerSubscription(NamedTuple):
    """A handler and its topics."""

    topics: Sequence[str | re.Pattern[str]]
    handler: Handler | BatchHandler
    settings: HandlerSettings
    filter: Filter | None
    result_topic: str
    """The topic for return values; "" for none."""
    suffix: str = ""
    """The suffix of the group id: each retry topic has its own group."""
    reply_topics: re.Pattern[str] | None = None
    """The topics that requests may name for their replies; None if the handler does not reply."""

    def takes(self, topic: str) -> bool:
        """Return whether the handler subscribes to the topic. Patterns do not match an app's internal topics."""
        return any(
            topic == subscribed
            if isinstance(subscribed, str)
            else subscribed.fullmatch(topic) is not None and not topic.endswith(topic_names.SUFFIXES)
            for subscribed in self.topics
        )


def subscribed_topics(subscriptions: Sequence[HandlerSubscription]) -> Sequence[str] | re.Pattern[str]:
    """Return all topics of an app. Raises AppError if its patterns do not fit into one."""
    topics = [topic for subscription in subscriptions for topic in subscription.topics]
    plain = list(dict.fromkeys(topic for topic in topics if isinstance(topic, str)))
    patterns = [_with_flags(topic) for topic in topics if isinstance(topic, re.Pattern)]
    if not patterns:
        return plain
    numbered = [topic for topic in topics if isinstance(topic, re.Pattern) and topic.groups][1:]
    if shifted := next((pattern for pattern in numbered if re.search(r"\\[1-9]", pattern.pattern)), None):
        raise AppError(
            f"the pattern {shifted.pattern} refers to a group by number, which changes when the app's patterns are "
            "combined: name the group, as in (?P<name>...) and (?P=name)"
        )
    own = "|".join(re.escape(suffix) for suffix in topic_names.SUFFIXES)
    of_patterns = f"(?!.*(?:{own})$)(?:{'|'.join(patterns)})"
    try:
        return re.compile("|".join([*map(re.escape, plain), of_patterns]))
    except re.error as error:
        raise AppError(f"the patterns {', '.join(patterns)} cannot be combined: {error.msg}; change one") from None


def _with_flags(pattern: re.Pattern[str]) -> str:
    """Return a pattern as a part of a larger one, with flags that apply only to this part."""
    flags = "".join(letter for letter, flag in _FLAGS.items() if pattern.flags & flag)
    text = re.sub(r"^(\(\?[aimsux]+\))+", "", pattern.pattern)
    # A comment ends with its line.
    return f"(?{flags}:{text}\n)" if pattern.flags & re.VERBOSE else f"(?{flags}:{text})"


def subscriptions_of(topic: str, subscriptions: Sequence[HandlerSubscription]) -> Sequence[HandlerSubscription]:
    """Return the handlers of a topic. Raises AppError if their settings differ."""
    matching = [subscription for subscription in subscriptions if subscription.takes(topic)]
    if any(subscription.settings != matching[0].settings for subscription in matching):
        names = ", ".join(subscription.handler.name for subscription in matching)
        raise AppError(
            f"{names} all listen to {topic}: give them the same options, except filter, to, reply and timeout"
        )
    if len(matching) > 1 and matching[0].settings.batch:
        names = " and ".join(subscription.handler.name for subscription in matching)
        raise AppError(f"{names} are both batch handlers of {topic}: a topic can have only one")
    return matching


def check_reachable(subscription: HandlerSubscription, earlier: Sequence[HandlerSubscription]) -> None:
    """Raise AppError if an earlier handler gets all records that this one wants from one of its topics."""
    for other in earlier:
        if other.filter not in (None, subscription.filter):
            continue
        for topic in subscription.topics:
            if (
                other.takes(topic)
                if isinstance(topic, str)
                else any(_includes(earlier_topic, topic) for earlier_topic in other.topics)
            ):
                raise AppError(
                    f"{subscription.handler.name} would never get a record of {topic}, because {other.handler.name} "
                    "gets them first and each record goes to one handler. Give them different filters, call both from "
                    "one handler, or put one into an app with another group"
                )


def _includes(topic: str | re.Pattern[str], pattern: re.Pattern[str]) -> bool:
    """Return whether the first is certain to match all names that the pattern matches: `a.*` includes `ab+`."""
    if isinstance(topic, str):
        return False
    if topic == pattern or topic.pattern in (".*", ".+"):
        return True
    prefix = re.fullmatch(r"((?:[\w.-]|\\\.)+)\.\*", topic.pattern)
    # A quantifier after the prefix, or an alternative, allows other beginnings.
    has_prefix = prefix and re.fullmatch(rf"{re.escape(prefix[1])}(?![?*{{])[^|]*", pattern.pattern)
    return bool(has_prefix) and topic.flags == pattern.flags


def check_subscriptions(subscription: HandlerSubscription) -> None:
    """Check a subscription. Raises AppError for invalid settings."""
    settings, name = subscription.settings, subscription.handler.name
    if settings.concurrency < 1:
        raise AppError(f"{name}: concurrency={settings.concurrency}; it must be at least 1")
    if not 0 <= settings.batch <= BATCH_MAX:
        raise AppError(f"{name}: batch={settings.batch}; it must be between 1 and {BATCH_MAX}")
    if settings.batch and settings.ack.manual:
        raise AppError(
            f"{name}: ack=Ack(manual=True) does not work with batches, which are acknowledged when the handler returns"
        )
    if settings.batch and settings.limits != CallLimits():
        raise AppError(f"{name}: rate_limit=, max_concurrency= and priority= do not work with batches")
    if settings.batch and (subscription.filter is not None or subscription.result_topic or subscription.reply_topics):
        raise AppError(f"{name}: filter=, to= and reply= do not work with batches")


def with_retry_topics(subscription: HandlerSubscription, retry: RetryTopics) -> list[HandlerSubscription]:
    """Return the subscriptions to a topic and its retry topics. Raises AppError if that is not supported."""
    name = subscription.handler.name
    if subscription.settings.batch:
        raise AppError(f"{name}: RetryTopics does not work with batches; use single records, or Retry")
    subscriptions = []
    for topic in subscription.topics:
        if not isinstance(topic, str):
            raise AppError(f"{name}: RetryTopics needs topic names, not patterns")
        for number, suffix in enumerate(retry.suffixes):
            once = Retry(attempts=1, non_retryable=retry.non_retryable, outage_timeout="0s")
            settings = subscription.settings._replace(retry=once, step=RetryTopicStep(retry, topic, number))
            subscriptions.append(subscription._replace(topics=[topic + suffix], settings=settings, suffix=suffix))
    return subscriptions
