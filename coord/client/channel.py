"""The public part of `transport/channel.py`."""

from coord.client.transport.channel import endpoints_or_default

__all__ = ["endpoints_or_default"]
