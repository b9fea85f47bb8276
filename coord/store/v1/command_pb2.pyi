from coord.store.v1 import record_pb2 as _record_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Command(_message.Message):
    __slots__ = ("init_cluster", "barrier", "open", "renew", "transfer", "ask_release", "refuse", "put_group", "delete_group", "set_pause", "set_drain", "remove_member", "add_audit_entry", "put_appointment", "keep_appointment", "drop_appointment", "end_quiet", "set_promotable", "set_nodes", "raise_level", "configure", "report_failsafe", "end_failsafe_wait", "report_stopped", "end_wait", "report_router", "end_router_wait", "end_preparation", "report_loss", "advance_restart", "check_receipt", "end_min_hold", "set_addresses", "claim")
    INIT_CLUSTER_FIELD_NUMBER: _ClassVar[int]
    BARRIER_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    RENEW_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    ASK_RELEASE_FIELD_NUMBER: _ClassVar[int]
    REFUSE_FIELD_NUMBER: _ClassVar[int]
    PUT_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_GROUP_FIELD_NUMBER: _ClassVar[int]
    SET_PAUSE_FIELD_NUMBER: _ClassVar[int]
    SET_DRAIN_FIELD_NUMBER: _ClassVar[int]
    REMOVE_MEMBER_FIELD_NUMBER: _ClassVar[int]
    ADD_AUDIT_ENTRY_FIELD_NUMBER: _ClassVar[int]
    PUT_APPOINTMENT_FIELD_NUMBER: _ClassVar[int]
    KEEP_APPOINTMENT_FIELD_NUMBER: _ClassVar[int]
    DROP_APPOINTMENT_FIELD_NUMBER: _ClassVar[int]
    END_QUIET_FIELD_NUMBER: _ClassVar[int]
    SET_PROMOTABLE_FIELD_NUMBER: _ClassVar[int]
    SET_NODES_FIELD_NUMBER: _ClassVar[int]
    RAISE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    CONFIGURE_FIELD_NUMBER: _ClassVar[int]
    REPORT_FAILSAFE_FIELD_NUMBER: _ClassVar[int]
    END_FAILSAFE_WAIT_FIELD_NUMBER: _ClassVar[int]
    REPORT_STOPPED_FIELD_NUMBER: _ClassVar[int]
    END_WAIT_FIELD_NUMBER: _ClassVar[int]
    REPORT_ROUTER_FIELD_NUMBER: _ClassVar[int]
    END_ROUTER_WAIT_FIELD_NUMBER: _ClassVar[int]
    END_PREPARATION_FIELD_NUMBER: _ClassVar[int]
    REPORT_LOSS_FIELD_NUMBER: _ClassVar[int]
    ADVANCE_RESTART_FIELD_NUMBER: _ClassVar[int]
    CHECK_RECEIPT_FIELD_NUMBER: _ClassVar[int]
    END_MIN_HOLD_FIELD_NUMBER: _ClassVar[int]
    SET_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    CLAIM_FIELD_NUMBER: _ClassVar[int]
    init_cluster: InitCluster
    barrier: Barrier
    open: Open
    renew: Renew
    transfer: Transfer
    ask_release: AskRelease
    refuse: Refuse
    put_group: PutGroup
    delete_group: DeleteGroup
    set_pause: SetPause
    set_drain: SetDrain
    remove_member: RemoveMember
    add_audit_entry: AddAuditEntry
    put_appointment: PutAppointment
    keep_appointment: KeepAppointment
    drop_appointment: DropAppointment
    end_quiet: EndQuiet
    set_promotable: SetPromotable
    set_nodes: SetNodes
    raise_level: RaiseLevel
    configure: Configure
    report_failsafe: ReportFailsafe
    end_failsafe_wait: EndFailsafeWait
    report_stopped: ReportStopped
    end_wait: EndWait
    report_router: ReportRouter
    end_router_wait: EndRouterWait
    end_preparation: EndPreparation
    report_loss: ReportLoss
    advance_restart: AdvanceRestart
    check_receipt: CheckReceipt
    end_min_hold: EndMinHold
    set_addresses: SetAddresses
    claim: Claim
    def __init__(self, init_cluster: _Optional[_Union[InitCluster, _Mapping]] = ..., barrier: _Optional[_Union[Barrier, _Mapping]] = ..., open: _Optional[_Union[Open, _Mapping]] = ..., renew: _Optional[_Union[Renew, _Mapping]] = ..., transfer: _Optional[_Union[Transfer, _Mapping]] = ..., ask_release: _Optional[_Union[AskRelease, _Mapping]] = ..., refuse: _Optional[_Union[Refuse, _Mapping]] = ..., put_group: _Optional[_Union[PutGroup, _Mapping]] = ..., delete_group: _Optional[_Union[DeleteGroup, _Mapping]] = ..., set_pause: _Optional[_Union[SetPause, _Mapping]] = ..., set_drain: _Optional[_Union[SetDrain, _Mapping]] = ..., remove_member: _Optional[_Union[RemoveMember, _Mapping]] = ..., add_audit_entry: _Optional[_Union[AddAuditEntry, _Mapping]] = ..., put_appointment: _Optional[_Union[PutAppointment, _Mapping]] = ..., keep_appointment: _Optional[_Union[KeepAppointment, _Mapping]] = ..., drop_appointment: _Optional[_Union[DropAppointment, _Mapping]] = ..., end_quiet: _Optional[_Union[EndQuiet, _Mapping]] = ..., set_promotable: _Optional[_Union[SetPromotable, _Mapping]] = ..., set_nodes: _Optional[_Union[SetNodes, _Mapping]] = ..., raise_level: _Optional[_Union[RaiseLevel, _Mapping]] = ..., configure: _Optional[_Union[Configure, _Mapping]] = ..., report_failsafe: _Optional[_Union[ReportFailsafe, _Mapping]] = ..., end_failsafe_wait: _Optional[_Union[EndFailsafeWait, _Mapping]] = ..., report_stopped: _Optional[_Union[ReportStopped, _Mapping]] = ..., end_wait: _Optional[_Union[EndWait, _Mapping]] = ..., report_router: _Optional[_Union[ReportRouter, _Mapping]] = ..., end_router_wait: _Optional[_Union[EndRouterWait, _Mapping]] = ..., end_preparation: _Optional[_Union[EndPreparation, _Mapping]] = ..., report_loss: _Optional[_Union[ReportLoss, _Mapping]] = ..., advance_restart: _Optional[_Union[AdvanceRestart, _Mapping]] = ..., check_receipt: _Optional[_Union[CheckReceipt, _Mapping]] = ..., end_min_hold: _Optional[_Union[EndMinHold, _Mapping]] = ..., set_addresses: _Optional[_Union[SetAddresses, _Mapping]] = ..., claim: _Optional[_Union[Claim, _Mapping]] = ...) -> None: ...

class RaiseLevel(_message.Message):
    __slots__ = ("level", "cluster_uid", "receipt_key")
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_UID_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_KEY_FIELD_NUMBER: _ClassVar[int]
    level: int
    cluster_uid: str
    receipt_key: bytes
    def __init__(self, level: _Optional[int] = ..., cluster_uid: _Optional[str] = ..., receipt_key: _Optional[bytes] = ...) -> None: ...

class CheckReceipt(_message.Message):
    __slots__ = ("receipt", "at_ms", "client")
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    receipt: bytes
    at_ms: int
    client: str
    def __init__(self, receipt: _Optional[bytes] = ..., at_ms: _Optional[int] = ..., client: _Optional[str] = ...) -> None: ...

class SetAddresses(_message.Message):
    __slots__ = ("running", "configured")
    RUNNING_FIELD_NUMBER: _ClassVar[int]
    CONFIGURED_FIELD_NUMBER: _ClassVar[int]
    running: _containers.RepeatedScalarFieldContainer[str]
    configured: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, running: _Optional[_Iterable[str]] = ..., configured: _Optional[_Iterable[str]] = ...) -> None: ...

class Claim(_message.Message):
    __slots__ = ("request_id", "alias", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ALIAS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    alias: bytes
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., alias: _Optional[bytes] = ..., at_ms: _Optional[int] = ...) -> None: ...

class InitCluster(_message.Message):
    __slots__ = ("settings", "at_ms", "groups")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    settings: _record_pb2.Settings
    at_ms: int
    groups: _containers.RepeatedCompositeFieldContainer[_record_pb2.Group]
    def __init__(self, settings: _Optional[_Union[_record_pb2.Settings, _Mapping]] = ..., at_ms: _Optional[int] = ..., groups: _Optional[_Iterable[_Union[_record_pb2.Group, _Mapping]]] = ...) -> None: ...

class AddAuditEntry(_message.Message):
    __slots__ = ("request_id", "actor", "action", "target", "outcome", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    actor: str
    action: str
    target: str
    outcome: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., actor: _Optional[str] = ..., action: _Optional[str] = ..., target: _Optional[str] = ..., outcome: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class Barrier(_message.Message):
    __slots__ = ("tokens",)
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    tokens: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, tokens: _Optional[_Iterable[int]] = ...) -> None: ...

class Open(_message.Message):
    __slots__ = ("request_id", "opening", "at_ms", "holds_ended")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    OPENING_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    HOLDS_ENDED_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    opening: _record_pb2.Opening
    at_ms: int
    holds_ended: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, request_id: _Optional[str] = ..., opening: _Optional[_Union[_record_pb2.Opening, _Mapping]] = ..., at_ms: _Optional[int] = ..., holds_ended: _Optional[_Iterable[int]] = ...) -> None: ...

class Taken(_message.Message):
    __slots__ = ("handle", "slot", "term", "delay_ms", "outage_ms")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    OUTAGE_MS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    slot: int
    term: int
    delay_ms: int
    outage_ms: int
    def __init__(self, handle: _Optional[int] = ..., slot: _Optional[int] = ..., term: _Optional[int] = ..., delay_ms: _Optional[int] = ..., outage_ms: _Optional[int] = ...) -> None: ...

class Progress(_message.Message):
    __slots__ = ("handle", "progress")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    progress: int
    def __init__(self, handle: _Optional[int] = ..., progress: _Optional[int] = ...) -> None: ...

class Serving(_message.Message):
    __slots__ = ("handle", "not_serving", "reports_serving", "at_ms")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    NOT_SERVING_FIELD_NUMBER: _ClassVar[int]
    REPORTS_SERVING_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    not_serving: str
    reports_serving: bool
    at_ms: int
    def __init__(self, handle: _Optional[int] = ..., not_serving: _Optional[str] = ..., reports_serving: bool = ..., at_ms: _Optional[int] = ...) -> None: ...

class Renew(_message.Message):
    __slots__ = ("handles", "sequences", "taken", "progress", "serving", "at_ms")
    HANDLES_FIELD_NUMBER: _ClassVar[int]
    SEQUENCES_FIELD_NUMBER: _ClassVar[int]
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    SERVING_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    handles: _containers.RepeatedScalarFieldContainer[int]
    sequences: _containers.RepeatedScalarFieldContainer[int]
    taken: _containers.RepeatedCompositeFieldContainer[Taken]
    progress: _containers.RepeatedCompositeFieldContainer[Progress]
    serving: _containers.RepeatedCompositeFieldContainer[Serving]
    at_ms: int
    def __init__(self, handles: _Optional[_Iterable[int]] = ..., sequences: _Optional[_Iterable[int]] = ..., taken: _Optional[_Iterable[_Union[Taken, _Mapping]]] = ..., progress: _Optional[_Iterable[_Union[Progress, _Mapping]]] = ..., serving: _Optional[_Iterable[_Union[Serving, _Mapping]]] = ..., at_ms: _Optional[int] = ...) -> None: ...

class Ending(_message.Message):
    __slots__ = ("handle", "cause", "renewed_index")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    RENEWED_INDEX_FIELD_NUMBER: _ClassVar[int]
    handle: int
    cause: int
    renewed_index: int
    def __init__(self, handle: _Optional[int] = ..., cause: _Optional[int] = ..., renewed_index: _Optional[int] = ...) -> None: ...

class Release(_message.Message):
    __slots__ = ("handle", "slot", "term", "unrenewed_ms")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    UNRENEWED_MS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    slot: int
    term: int
    unrenewed_ms: int
    def __init__(self, handle: _Optional[int] = ..., slot: _Optional[int] = ..., term: _Optional[int] = ..., unrenewed_ms: _Optional[int] = ...) -> None: ...

class Grant(_message.Message):
    __slots__ = ("group", "slot", "judged_term", "judged_owner", "to", "forced", "former_stopped")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    JUDGED_TERM_FIELD_NUMBER: _ClassVar[int]
    JUDGED_OWNER_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    FORCED_FIELD_NUMBER: _ClassVar[int]
    FORMER_STOPPED_FIELD_NUMBER: _ClassVar[int]
    group: str
    slot: int
    judged_term: int
    judged_owner: int
    to: int
    forced: bool
    former_stopped: bool
    def __init__(self, group: _Optional[str] = ..., slot: _Optional[int] = ..., judged_term: _Optional[int] = ..., judged_owner: _Optional[int] = ..., to: _Optional[int] = ..., forced: bool = ..., former_stopped: bool = ...) -> None: ...

class Reasoning(_message.Message):
    __slots__ = ("group", "cause", "detect_ms", "decide_ms", "evidence", "actor", "verdicts", "partial", "exempt")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    DETECT_MS_FIELD_NUMBER: _ClassVar[int]
    DECIDE_MS_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    EXEMPT_FIELD_NUMBER: _ClassVar[int]
    group: str
    cause: int
    detect_ms: int
    decide_ms: int
    evidence: str
    actor: str
    verdicts: _containers.RepeatedCompositeFieldContainer[_record_pb2.Verdict]
    partial: bool
    exempt: bool
    def __init__(self, group: _Optional[str] = ..., cause: _Optional[int] = ..., detect_ms: _Optional[int] = ..., decide_ms: _Optional[int] = ..., evidence: _Optional[str] = ..., actor: _Optional[str] = ..., verdicts: _Optional[_Iterable[_Union[_record_pb2.Verdict, _Mapping]]] = ..., partial: bool = ..., exempt: bool = ...) -> None: ...

class Transfer(_message.Message):
    __slots__ = ("request_id", "endings", "releases", "grants", "reasons", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ENDINGS_FIELD_NUMBER: _ClassVar[int]
    RELEASES_FIELD_NUMBER: _ClassVar[int]
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    endings: _containers.RepeatedCompositeFieldContainer[Ending]
    releases: _containers.RepeatedCompositeFieldContainer[Release]
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    reasons: _containers.RepeatedCompositeFieldContainer[Reasoning]
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., endings: _Optional[_Iterable[_Union[Ending, _Mapping]]] = ..., releases: _Optional[_Iterable[_Union[Release, _Mapping]]] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., reasons: _Optional[_Iterable[_Union[Reasoning, _Mapping]]] = ..., at_ms: _Optional[int] = ...) -> None: ...

class AskedRelease(_message.Message):
    __slots__ = ("group", "slot", "term", "to")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    group: str
    slot: int
    term: int
    to: str
    def __init__(self, group: _Optional[str] = ..., slot: _Optional[int] = ..., term: _Optional[int] = ..., to: _Optional[str] = ...) -> None: ...

class AskRelease(_message.Message):
    __slots__ = ("request_id", "asked", "cause", "reason", "actor", "cancel", "at_ms", "forced")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ASKED_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    FORCED_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    asked: _containers.RepeatedCompositeFieldContainer[AskedRelease]
    cause: int
    reason: str
    actor: str
    cancel: bool
    at_ms: int
    forced: bool
    def __init__(self, request_id: _Optional[str] = ..., asked: _Optional[_Iterable[_Union[AskedRelease, _Mapping]]] = ..., cause: _Optional[int] = ..., reason: _Optional[str] = ..., actor: _Optional[str] = ..., cancel: bool = ..., at_ms: _Optional[int] = ..., forced: bool = ...) -> None: ...

class Refuse(_message.Message):
    __slots__ = ("handle", "reason", "request_id", "actor", "at_ms")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    reason: str
    request_id: str
    actor: str
    at_ms: int
    def __init__(self, handle: _Optional[int] = ..., reason: _Optional[str] = ..., request_id: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class PutGroup(_message.Message):
    __slots__ = ("request_id", "name", "spec", "generation", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    name: str
    spec: _record_pb2.GroupSpec
    generation: int
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., name: _Optional[str] = ..., spec: _Optional[_Union[_record_pb2.GroupSpec, _Mapping]] = ..., generation: _Optional[int] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class DeleteGroup(_message.Message):
    __slots__ = ("request_id", "name", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    name: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., name: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class SetPause(_message.Message):
    __slots__ = ("request_id", "group", "paused", "reason", "until_ms", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    paused: bool
    reason: str
    until_ms: int
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., paused: bool = ..., reason: _Optional[str] = ..., until_ms: _Optional[int] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class SetDrain(_message.Message):
    __slots__ = ("request_id", "group", "member", "place", "drained", "reason", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    member: str
    place: str
    drained: bool
    reason: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., place: _Optional[str] = ..., drained: bool = ..., reason: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class RemoveMember(_message.Message):
    __slots__ = ("request_id", "group", "member", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    member: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class SetPromotable(_message.Message):
    __slots__ = ("request_id", "group", "slot", "term", "data", "heirs", "lineage", "replaces_data")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    HEIRS_FIELD_NUMBER: _ClassVar[int]
    LINEAGE_FIELD_NUMBER: _ClassVar[int]
    REPLACES_DATA_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    slot: int
    term: int
    data: str
    heirs: _containers.RepeatedScalarFieldContainer[str]
    lineage: _record_pb2.Lineage
    replaces_data: str
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., slot: _Optional[int] = ..., term: _Optional[int] = ..., data: _Optional[str] = ..., heirs: _Optional[_Iterable[str]] = ..., lineage: _Optional[_Union[_record_pb2.Lineage, _Mapping]] = ..., replaces_data: _Optional[str] = ...) -> None: ...

class SetNodes(_message.Message):
    __slots__ = ("request_id", "roster", "action", "target", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ROSTER_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    roster: _record_pb2.Roster
    action: str
    target: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., roster: _Optional[_Union[_record_pb2.Roster, _Mapping]] = ..., action: _Optional[str] = ..., target: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class EndQuiet(_message.Message):
    __slots__ = ("at_ms", "epoch")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    epoch: int
    def __init__(self, at_ms: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class PutAppointment(_message.Message):
    __slots__ = ("request_id", "appointment", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    APPOINTMENT_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    appointment: _record_pb2.Appointment
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., appointment: _Optional[_Union[_record_pb2.Appointment, _Mapping]] = ..., at_ms: _Optional[int] = ...) -> None: ...

class KeepAppointment(_message.Message):
    __slots__ = ("request_id", "id", "due_ms", "outcome", "next_ms", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    NEXT_MS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    id: str
    due_ms: int
    outcome: str
    next_ms: int
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., id: _Optional[str] = ..., due_ms: _Optional[int] = ..., outcome: _Optional[str] = ..., next_ms: _Optional[int] = ..., at_ms: _Optional[int] = ...) -> None: ...

class AdvanceRestart(_message.Message):
    __slots__ = ("request_id", "restart", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    RESTART_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    restart: _record_pb2.Restart
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., restart: _Optional[_Union[_record_pb2.Restart, _Mapping]] = ..., at_ms: _Optional[int] = ...) -> None: ...

class DropAppointment(_message.Message):
    __slots__ = ("request_id", "id", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    id: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., id: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class ConfiguredGroup(_message.Message):
    __slots__ = ("name", "spec", "from_file", "generation")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    FROM_FILE_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: _record_pb2.GroupSpec
    from_file: _record_pb2.GroupSpec
    generation: int
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[_record_pb2.GroupSpec, _Mapping]] = ..., from_file: _Optional[_Union[_record_pb2.GroupSpec, _Mapping]] = ..., generation: _Optional[int] = ...) -> None: ...

class Configure(_message.Message):
    __slots__ = ("request_id", "settings", "previous", "groups", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    settings: _record_pb2.Settings
    previous: _record_pb2.Settings
    groups: _containers.RepeatedCompositeFieldContainer[ConfiguredGroup]
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., settings: _Optional[_Union[_record_pb2.Settings, _Mapping]] = ..., previous: _Optional[_Union[_record_pb2.Settings, _Mapping]] = ..., groups: _Optional[_Iterable[_Union[ConfiguredGroup, _Mapping]]] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class ReportFailsafe(_message.Message):
    __slots__ = ("request_id", "handle", "incarnation", "address", "certificate", "acknowledged", "lowest_term", "tested", "unreachable", "stopped_certificates")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    LOWEST_TERM_FIELD_NUMBER: _ClassVar[int]
    TESTED_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    STOPPED_CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    handle: int
    incarnation: str
    address: str
    certificate: bytes
    acknowledged: int
    lowest_term: int
    tested: int
    unreachable: _containers.RepeatedScalarFieldContainer[str]
    stopped_certificates: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, request_id: _Optional[str] = ..., handle: _Optional[int] = ..., incarnation: _Optional[str] = ..., address: _Optional[str] = ..., certificate: _Optional[bytes] = ..., acknowledged: _Optional[int] = ..., lowest_term: _Optional[int] = ..., tested: _Optional[int] = ..., unreachable: _Optional[_Iterable[str]] = ..., stopped_certificates: _Optional[_Iterable[str]] = ...) -> None: ...

class EndFailsafeWait(_message.Message):
    __slots__ = ("group", "term")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    group: str
    term: int
    def __init__(self, group: _Optional[str] = ..., term: _Optional[int] = ...) -> None: ...

class ReportStopped(_message.Message):
    __slots__ = ("request_id", "group", "member", "certificate")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    member: str
    certificate: bytes
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., certificate: _Optional[bytes] = ...) -> None: ...

class EndWait(_message.Message):
    __slots__ = ("request_id", "group", "reason", "actor", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    reason: str
    actor: str
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., reason: _Optional[str] = ..., actor: _Optional[str] = ..., at_ms: _Optional[int] = ...) -> None: ...

class ReportRouter(_message.Message):
    __slots__ = ("request_id", "group", "router", "drained_term", "leave")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ROUTER_FIELD_NUMBER: _ClassVar[int]
    DRAINED_TERM_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    router: _record_pb2.Router
    drained_term: int
    leave: bool
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., router: _Optional[_Union[_record_pb2.Router, _Mapping]] = ..., drained_term: _Optional[int] = ..., leave: bool = ...) -> None: ...

class ReportLoss(_message.Message):
    __slots__ = ("request_id", "group", "member", "slot", "term", "reason")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    member: str
    slot: int
    term: int
    reason: str
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., slot: _Optional[int] = ..., term: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class EndRouterWait(_message.Message):
    __slots__ = ("group", "asked_index", "waited_ms", "abandon")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ASKED_INDEX_FIELD_NUMBER: _ClassVar[int]
    WAITED_MS_FIELD_NUMBER: _ClassVar[int]
    ABANDON_FIELD_NUMBER: _ClassVar[int]
    group: str
    asked_index: int
    waited_ms: int
    abandon: bool
    def __init__(self, group: _Optional[str] = ..., asked_index: _Optional[int] = ..., waited_ms: _Optional[int] = ..., abandon: bool = ...) -> None: ...

class EndMinHold(_message.Message):
    __slots__ = ("group", "terms", "at_ms")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    group: str
    terms: _containers.RepeatedScalarFieldContainer[int]
    at_ms: int
    def __init__(self, group: _Optional[str] = ..., terms: _Optional[_Iterable[int]] = ..., at_ms: _Optional[int] = ...) -> None: ...

class EndPreparation(_message.Message):
    __slots__ = ("request_id", "group", "asked_index", "at_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ASKED_INDEX_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    group: str
    asked_index: int
    at_ms: int
    def __init__(self, request_id: _Optional[str] = ..., group: _Optional[str] = ..., asked_index: _Optional[int] = ..., at_ms: _Optional[int] = ...) -> None: ...
