"""The JSON form of public messages, for `coordctl -o json` and the HTTP API.

It is protobuf's JSON mapping with the field names of the .proto files. 64-bit numbers are strings
(a term does not fit a JavaScript number), durations look like "1.500s", times are RFC 3339 and
enums are names. Fields with default values are included, so that scripts find every key. Only
absent messages and absent `optional` fields are omitted.
"""

from typing import Any

from google.protobuf import json_format
from google.protobuf.message import Message


def to_json_dict(message: Message) -> dict[str, Any]:
    """The message as plain dictionaries, lists, strings, numbers and booleans."""
    return json_format.MessageToDict(
        message,
        preserving_proto_field_name=True,
        always_print_fields_with_no_presence=True,
    )
