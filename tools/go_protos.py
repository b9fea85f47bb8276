"""Generates the Go SDK's messages from the API's descriptors. `--check` only compares.

The result has only the messages that the SDK uses. They are in a protobuf package of their own,
because a Go program panics if it registers a name twice, as it would with its own copy of the API.
"""

import subprocess
import sys
from pathlib import Path

from google.protobuf import duration_pb2
from google.protobuf.compiler.plugin_pb2 import CodeGeneratorRequest, CodeGeneratorResponse
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from coord.api.v1 import discovery_pb2, failsafe_pb2, member_pb2, types_pb2

MODULE = Path(__file__).parents[1] / "sdk/go"
OUTPUT = MODULE / "internal/pb/api.pb.go"
API_PREFIX = ".coord.api.v1."
CALLS = ("Session", "Heartbeat", "Withdraw", "Watch", "ListNodes")
ONLY_FIELDS = {
    "Beat": "session_id sequence health detail progress taken reports_serving",
    "FailsafeRoles": "",
    "Group": "name slots",
    "HeartbeatRequest": "loss",
    "HeartbeatResponse": "",
    "ResponseHeader": "cluster_id cluster_uid node applied_index leader node_list receipt",
    "Roles": "session_id index owned failsafe slot_count release_timeout drain_timeout "
    "prepare_timeout request_timeout",
    "SessionRequest": "open beats released close handover",
    "SessionResponse": "header opened open_failed acks roles release_requested closed redirect",
    "Slot": "index term owner owner_address moving_to state",
    "WatchResponse": "header index groups deleted_groups complete progress progress_interval",
}


def used_messages() -> FileDescriptorProto:
    api = FileDescriptorProto()
    for module in (discovery_pb2, failsafe_pb2, member_pb2, types_pb2):
        api.MergeFromString(module.DESCRIPTOR.serialized_pb)
    messages = {message.name: message for message in api.message_type}
    used = FileDescriptorProto(name="coord/gosdk/api.proto", package="coord.gosdk", syntax="proto3")
    used.options.go_package = "coord.invalid/coord/internal/pb"
    names = [call + part for call in CALLS for part in ("Request", "Response")]
    for name in names:  # The list grows meanwhile.
        if (message := messages.pop(name, None)) is None:
            continue
        for field in list(message.field):
            if name in ONLY_FIELDS and field.name not in ONLY_FIELDS[name].split():
                message.field.remove(field)
            elif field.type_name.startswith(API_PREFIX):
                names.append(field.type_name.removeprefix(API_PREFIX))
                field.type_name = f".{used.package}.{names[-1]}"
        used.message_type.append(message)
    used.enum_type.extend(enum for enum in api.enum_type if enum.name in names)
    used.dependency.append(duration_pb2.DESCRIPTOR.name)
    return used


def generate() -> str:
    used = used_messages()
    duration = FileDescriptorProto.FromString(duration_pb2.DESCRIPTOR.serialized_pb)
    request = CodeGeneratorRequest(file_to_generate=[used.name], proto_file=[duration, used])
    command = ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go"]
    output = subprocess.check_output(command, input=request.SerializeToString(), cwd=MODULE)
    response = CodeGeneratorResponse.FromString(output)
    if response.error:
        sys.exit(response.error)
    return response.file[0].content


if __name__ == "__main__":
    if sys.argv[1:] != ["--check"]:
        OUTPUT.write_text(generate())
    elif OUTPUT.read_text() != generate():
        sys.exit(f"{OUTPUT} is out of date: run `python -m tools.go_protos` and commit the result")
