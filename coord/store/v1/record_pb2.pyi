from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Settings(_message.Message):
    __slots__ = ("cluster_id", "cluster_name", "epoch", "lease_default_ms", "lease_max_ms", "drift_ppm", "cluster_uid", "ancestors")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    LEASE_DEFAULT_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MAX_MS_FIELD_NUMBER: _ClassVar[int]
    DRIFT_PPM_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_UID_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    cluster_name: str
    epoch: int
    lease_default_ms: int
    lease_max_ms: int
    drift_ppm: int
    cluster_uid: str
    ancestors: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cluster_id: _Optional[str] = ..., cluster_name: _Optional[str] = ..., epoch: _Optional[int] = ..., lease_default_ms: _Optional[int] = ..., lease_max_ms: _Optional[int] = ..., drift_ppm: _Optional[int] = ..., cluster_uid: _Optional[str] = ..., ancestors: _Optional[_Iterable[str]] = ...) -> None: ...

class GroupSpec(_message.Message):
    __slots__ = ("slots", "lease_ms", "failover", "failback", "failback_hold_ms", "by_progress", "max_lag", "zone_preference", "max_failovers", "flap_window_ms", "start_grace_ms", "hold_ms", "release_timeout_ms", "max_moves", "objective_ms", "drill_every_ms", "resume", "probe", "failsafe_ms", "serve_timeout_ms")
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    FAILOVER_FIELD_NUMBER: _ClassVar[int]
    FAILBACK_FIELD_NUMBER: _ClassVar[int]
    FAILBACK_HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    BY_PROGRESS_FIELD_NUMBER: _ClassVar[int]
    MAX_LAG_FIELD_NUMBER: _ClassVar[int]
    ZONE_PREFERENCE_FIELD_NUMBER: _ClassVar[int]
    MAX_FAILOVERS_FIELD_NUMBER: _ClassVar[int]
    FLAP_WINDOW_MS_FIELD_NUMBER: _ClassVar[int]
    START_GRACE_MS_FIELD_NUMBER: _ClassVar[int]
    HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    RELEASE_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_MOVES_FIELD_NUMBER: _ClassVar[int]
    OBJECTIVE_MS_FIELD_NUMBER: _ClassVar[int]
    DRILL_EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    PROBE_FIELD_NUMBER: _ClassVar[int]
    FAILSAFE_MS_FIELD_NUMBER: _ClassVar[int]
    SERVE_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    slots: int
    lease_ms: int
    failover: int
    failback: int
    failback_hold_ms: int
    by_progress: bool
    max_lag: int
    zone_preference: int
    max_failovers: int
    flap_window_ms: int
    start_grace_ms: int
    hold_ms: int
    release_timeout_ms: int
    max_moves: int
    objective_ms: int
    drill_every_ms: int
    resume: bool
    probe: str
    failsafe_ms: int
    serve_timeout_ms: int
    def __init__(self, slots: _Optional[int] = ..., lease_ms: _Optional[int] = ..., failover: _Optional[int] = ..., failback: _Optional[int] = ..., failback_hold_ms: _Optional[int] = ..., by_progress: bool = ..., max_lag: _Optional[int] = ..., zone_preference: _Optional[int] = ..., max_failovers: _Optional[int] = ..., flap_window_ms: _Optional[int] = ..., start_grace_ms: _Optional[int] = ..., hold_ms: _Optional[int] = ..., release_timeout_ms: _Optional[int] = ..., max_moves: _Optional[int] = ..., objective_ms: _Optional[int] = ..., drill_every_ms: _Optional[int] = ..., resume: bool = ..., probe: _Optional[str] = ..., failsafe_ms: _Optional[int] = ..., serve_timeout_ms: _Optional[int] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("to", "cause", "reason", "actor", "asked_index", "asked_at_ms", "forced", "routers", "preparing")
    TO_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    ASKED_INDEX_FIELD_NUMBER: _ClassVar[int]
    ASKED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    FORCED_FIELD_NUMBER: _ClassVar[int]
    ROUTERS_FIELD_NUMBER: _ClassVar[int]
    PREPARING_FIELD_NUMBER: _ClassVar[int]
    to: str
    cause: int
    reason: str
    actor: str
    asked_index: int
    asked_at_ms: int
    forced: bool
    routers: _containers.RepeatedScalarFieldContainer[str]
    preparing: bool
    def __init__(self, to: _Optional[str] = ..., cause: _Optional[int] = ..., reason: _Optional[str] = ..., actor: _Optional[str] = ..., asked_index: _Optional[int] = ..., asked_at_ms: _Optional[int] = ..., forced: bool = ..., routers: _Optional[_Iterable[str]] = ..., preparing: bool = ...) -> None: ...

class Slot(_message.Message):
    __slots__ = ("term", "owner", "last_member", "granted_at_ms", "vacant_since_ms", "vacant_cause", "vacant_detect_ms", "release", "vacant_request", "forced", "starting", "not_serving", "loss_report", "min_hold_ms", "vacant_recorded", "vacant_partial")
    TERM_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    LAST_MEMBER_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VACANT_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    VACANT_CAUSE_FIELD_NUMBER: _ClassVar[int]
    VACANT_DETECT_MS_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    VACANT_REQUEST_FIELD_NUMBER: _ClassVar[int]
    FORCED_FIELD_NUMBER: _ClassVar[int]
    STARTING_FIELD_NUMBER: _ClassVar[int]
    NOT_SERVING_FIELD_NUMBER: _ClassVar[int]
    LOSS_REPORT_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    VACANT_RECORDED_FIELD_NUMBER: _ClassVar[int]
    VACANT_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    term: int
    owner: int
    last_member: str
    granted_at_ms: int
    vacant_since_ms: int
    vacant_cause: int
    vacant_detect_ms: int
    release: ReleaseRequest
    vacant_request: ReleaseRequest
    forced: bool
    starting: int
    not_serving: bool
    loss_report: str
    min_hold_ms: int
    vacant_recorded: int
    vacant_partial: bool
    def __init__(self, term: _Optional[int] = ..., owner: _Optional[int] = ..., last_member: _Optional[str] = ..., granted_at_ms: _Optional[int] = ..., vacant_since_ms: _Optional[int] = ..., vacant_cause: _Optional[int] = ..., vacant_detect_ms: _Optional[int] = ..., release: _Optional[_Union[ReleaseRequest, _Mapping]] = ..., vacant_request: _Optional[_Union[ReleaseRequest, _Mapping]] = ..., forced: bool = ..., starting: _Optional[int] = ..., not_serving: bool = ..., loss_report: _Optional[str] = ..., min_hold_ms: _Optional[int] = ..., vacant_recorded: _Optional[int] = ..., vacant_partial: bool = ...) -> None: ...

class Label(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: str
    def __init__(self, name: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...

class Session(_message.Message):
    __slots__ = ("handle", "id", "group", "member", "incarnation", "address", "zone", "region", "priority", "weight", "capacity", "nofailover", "labels", "witness", "drillable", "ttl_ms", "drift_ppm", "opened_index", "opened_at_ms", "refused", "identity", "host_clock", "reports_serving", "not_serving", "not_serving_since_ms", "lock", "min_hold_ms")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    CAPACITY_FIELD_NUMBER: _ClassVar[int]
    NOFAILOVER_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    DRILLABLE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    DRIFT_PPM_FIELD_NUMBER: _ClassVar[int]
    OPENED_INDEX_FIELD_NUMBER: _ClassVar[int]
    OPENED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    HOST_CLOCK_FIELD_NUMBER: _ClassVar[int]
    REPORTS_SERVING_FIELD_NUMBER: _ClassVar[int]
    NOT_SERVING_FIELD_NUMBER: _ClassVar[int]
    NOT_SERVING_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    handle: int
    id: bytes
    group: str
    member: str
    incarnation: str
    address: str
    zone: str
    region: str
    priority: int
    weight: int
    capacity: int
    nofailover: bool
    labels: _containers.RepeatedCompositeFieldContainer[Label]
    witness: str
    drillable: bool
    ttl_ms: int
    drift_ppm: int
    opened_index: int
    opened_at_ms: int
    refused: str
    identity: str
    host_clock: str
    reports_serving: bool
    not_serving: str
    not_serving_since_ms: int
    lock: bool
    min_hold_ms: int
    def __init__(self, handle: _Optional[int] = ..., id: _Optional[bytes] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., incarnation: _Optional[str] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., region: _Optional[str] = ..., priority: _Optional[int] = ..., weight: _Optional[int] = ..., capacity: _Optional[int] = ..., nofailover: bool = ..., labels: _Optional[_Iterable[_Union[Label, _Mapping]]] = ..., witness: _Optional[str] = ..., drillable: bool = ..., ttl_ms: _Optional[int] = ..., drift_ppm: _Optional[int] = ..., opened_index: _Optional[int] = ..., opened_at_ms: _Optional[int] = ..., refused: _Optional[str] = ..., identity: _Optional[str] = ..., host_clock: _Optional[str] = ..., reports_serving: bool = ..., not_serving: _Optional[str] = ..., not_serving_since_ms: _Optional[int] = ..., lock: bool = ..., min_hold_ms: _Optional[int] = ...) -> None: ...

class Opening(_message.Message):
    __slots__ = ("id", "group", "member", "incarnation", "address", "zone", "region", "priority", "weight", "capacity", "nofailover", "labels", "witness", "drillable", "resume", "identity", "host_clock", "reports_serving", "lock", "create", "min_hold_ms", "lease_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    CAPACITY_FIELD_NUMBER: _ClassVar[int]
    NOFAILOVER_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    DRILLABLE_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    HOST_CLOCK_FIELD_NUMBER: _ClassVar[int]
    REPORTS_SERVING_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    CREATE_FIELD_NUMBER: _ClassVar[int]
    MIN_HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    group: str
    member: str
    incarnation: str
    address: str
    zone: str
    region: str
    priority: int
    weight: int
    capacity: int
    nofailover: bool
    labels: _containers.RepeatedCompositeFieldContainer[Label]
    witness: str
    drillable: bool
    resume: bytes
    identity: str
    host_clock: str
    reports_serving: bool
    lock: int
    create: bool
    min_hold_ms: int
    lease_ms: int
    def __init__(self, id: _Optional[bytes] = ..., group: _Optional[str] = ..., member: _Optional[str] = ..., incarnation: _Optional[str] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., region: _Optional[str] = ..., priority: _Optional[int] = ..., weight: _Optional[int] = ..., capacity: _Optional[int] = ..., nofailover: bool = ..., labels: _Optional[_Iterable[_Union[Label, _Mapping]]] = ..., witness: _Optional[str] = ..., drillable: bool = ..., resume: _Optional[bytes] = ..., identity: _Optional[str] = ..., host_clock: _Optional[str] = ..., reports_serving: bool = ..., lock: _Optional[int] = ..., create: bool = ..., min_hold_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("id", "session", "queued", "drained", "last_session", "address", "zone", "region", "ended_at_ms", "ended_cause", "removing", "passed_over_at_ms", "passed_over_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    QUEUED_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    LAST_SESSION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_CAUSE_FIELD_NUMBER: _ClassVar[int]
    REMOVING_FIELD_NUMBER: _ClassVar[int]
    PASSED_OVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    PASSED_OVER_MS_FIELD_NUMBER: _ClassVar[int]
    id: str
    session: int
    queued: Opening
    drained: str
    last_session: bytes
    address: str
    zone: str
    region: str
    ended_at_ms: int
    ended_cause: int
    removing: bool
    passed_over_at_ms: int
    passed_over_ms: int
    def __init__(self, id: _Optional[str] = ..., session: _Optional[int] = ..., queued: _Optional[_Union[Opening, _Mapping]] = ..., drained: _Optional[str] = ..., last_session: _Optional[bytes] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., region: _Optional[str] = ..., ended_at_ms: _Optional[int] = ..., ended_cause: _Optional[int] = ..., removing: bool = ..., passed_over_at_ms: _Optional[int] = ..., passed_over_ms: _Optional[int] = ...) -> None: ...

class Pause(_message.Message):
    __slots__ = ("reason", "actor", "since_ms", "until_ms")
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    reason: str
    actor: str
    since_ms: int
    until_ms: int
    def __init__(self, reason: _Optional[str] = ..., actor: _Optional[str] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ...) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("member", "accepted", "reason")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    ACCEPTED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    member: str
    accepted: bool
    reason: str
    def __init__(self, member: _Optional[str] = ..., accepted: bool = ..., reason: _Optional[str] = ...) -> None: ...

class Move(_message.Message):
    __slots__ = ("slot", "term", "old", "new", "lock_session")
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    LOCK_SESSION_FIELD_NUMBER: _ClassVar[int]
    slot: int
    term: int
    old: str
    new: str
    lock_session: bytes
    def __init__(self, slot: _Optional[int] = ..., term: _Optional[int] = ..., old: _Optional[str] = ..., new: _Optional[str] = ..., lock_session: _Optional[bytes] = ...) -> None: ...

class Transition(_message.Message):
    __slots__ = ("index", "group", "at_ms", "cause", "moves", "move_count", "detect_ms", "decide_ms", "acknowledged_ms", "evidence", "actor", "verdicts", "starting", "unserved_ms", "partial", "exempt")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    MOVE_COUNT_FIELD_NUMBER: _ClassVar[int]
    DETECT_MS_FIELD_NUMBER: _ClassVar[int]
    DECIDE_MS_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_MS_FIELD_NUMBER: _ClassVar[int]
    EVIDENCE_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    STARTING_FIELD_NUMBER: _ClassVar[int]
    UNSERVED_MS_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELD_NUMBER: _ClassVar[int]
    EXEMPT_FIELD_NUMBER: _ClassVar[int]
    index: int
    group: str
    at_ms: int
    cause: int
    moves: _containers.RepeatedCompositeFieldContainer[Move]
    move_count: int
    detect_ms: int
    decide_ms: int
    acknowledged_ms: int
    evidence: str
    actor: str
    verdicts: _containers.RepeatedCompositeFieldContainer[Verdict]
    starting: int
    unserved_ms: int
    partial: bool
    exempt: bool
    def __init__(self, index: _Optional[int] = ..., group: _Optional[str] = ..., at_ms: _Optional[int] = ..., cause: _Optional[int] = ..., moves: _Optional[_Iterable[_Union[Move, _Mapping]]] = ..., move_count: _Optional[int] = ..., detect_ms: _Optional[int] = ..., decide_ms: _Optional[int] = ..., acknowledged_ms: _Optional[int] = ..., evidence: _Optional[str] = ..., actor: _Optional[str] = ..., verdicts: _Optional[_Iterable[_Union[Verdict, _Mapping]]] = ..., starting: _Optional[int] = ..., unserved_ms: _Optional[int] = ..., partial: bool = ..., exempt: bool = ...) -> None: ...

class Group(_message.Message):
    __slots__ = ("name", "spec", "generation", "slots", "pause", "deleting", "created_at_ms", "data", "heirs", "progress", "lineage", "from_file", "failsafe", "routers", "slowest_start_ms", "lock", "temporary", "creator", "restarts")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    DELETING_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    HEIRS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    LINEAGE_FIELD_NUMBER: _ClassVar[int]
    FROM_FILE_FIELD_NUMBER: _ClassVar[int]
    FAILSAFE_FIELD_NUMBER: _ClassVar[int]
    ROUTERS_FIELD_NUMBER: _ClassVar[int]
    SLOWEST_START_MS_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    TEMPORARY_FIELD_NUMBER: _ClassVar[int]
    CREATOR_FIELD_NUMBER: _ClassVar[int]
    RESTARTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: GroupSpec
    generation: int
    slots: _containers.RepeatedCompositeFieldContainer[Slot]
    pause: Pause
    deleting: bool
    created_at_ms: int
    data: str
    heirs: _containers.RepeatedScalarFieldContainer[str]
    progress: int
    lineage: Lineage
    from_file: GroupSpec
    failsafe: Failsafe
    routers: _containers.RepeatedCompositeFieldContainer[Router]
    slowest_start_ms: int
    lock: bool
    temporary: bool
    creator: str
    restarts: _containers.RepeatedCompositeFieldContainer[Restart]
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[GroupSpec, _Mapping]] = ..., generation: _Optional[int] = ..., slots: _Optional[_Iterable[_Union[Slot, _Mapping]]] = ..., pause: _Optional[_Union[Pause, _Mapping]] = ..., deleting: bool = ..., created_at_ms: _Optional[int] = ..., data: _Optional[str] = ..., heirs: _Optional[_Iterable[str]] = ..., progress: _Optional[int] = ..., lineage: _Optional[_Union[Lineage, _Mapping]] = ..., from_file: _Optional[_Union[GroupSpec, _Mapping]] = ..., failsafe: _Optional[_Union[Failsafe, _Mapping]] = ..., routers: _Optional[_Iterable[_Union[Router, _Mapping]]] = ..., slowest_start_ms: _Optional[int] = ..., lock: bool = ..., temporary: bool = ..., creator: _Optional[str] = ..., restarts: _Optional[_Iterable[_Union[Restart, _Mapping]]] = ...) -> None: ...

class Router(_message.Message):
    __slots__ = ("id", "address", "protocol")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    id: str
    address: str
    protocol: str
    def __init__(self, id: _Optional[str] = ..., address: _Optional[str] = ..., protocol: _Optional[str] = ...) -> None: ...

class Successor(_message.Message):
    __slots__ = ("member", "session", "incarnation", "address", "certificate", "promise_ms", "since", "key_since", "witness", "stopped")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    PROMISE_MS_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    KEY_SINCE_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    member: str
    session: int
    incarnation: str
    address: str
    certificate: bytes
    promise_ms: int
    since: int
    key_since: int
    witness: str
    stopped: bool
    def __init__(self, member: _Optional[str] = ..., session: _Optional[int] = ..., incarnation: _Optional[str] = ..., address: _Optional[str] = ..., certificate: _Optional[bytes] = ..., promise_ms: _Optional[int] = ..., since: _Optional[int] = ..., key_since: _Optional[int] = ..., witness: _Optional[str] = ..., stopped: bool = ...) -> None: ...

class Failsafe(_message.Message):
    __slots__ = ("version", "confirmed", "successors", "limit_ms", "armed", "former_term", "former_member", "former_wait_ms", "former_promise_ms", "tested", "unreachable", "dropped", "earlier")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    SUCCESSORS_FIELD_NUMBER: _ClassVar[int]
    LIMIT_MS_FIELD_NUMBER: _ClassVar[int]
    ARMED_FIELD_NUMBER: _ClassVar[int]
    FORMER_TERM_FIELD_NUMBER: _ClassVar[int]
    FORMER_MEMBER_FIELD_NUMBER: _ClassVar[int]
    FORMER_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    FORMER_PROMISE_MS_FIELD_NUMBER: _ClassVar[int]
    TESTED_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    EARLIER_FIELD_NUMBER: _ClassVar[int]
    version: int
    confirmed: int
    successors: _containers.RepeatedCompositeFieldContainer[Successor]
    limit_ms: int
    armed: bool
    former_term: int
    former_member: str
    former_wait_ms: int
    former_promise_ms: int
    tested: int
    unreachable: _containers.RepeatedScalarFieldContainer[str]
    dropped: _containers.RepeatedCompositeFieldContainer[Successor]
    earlier: _containers.RepeatedCompositeFieldContainer[Successor]
    def __init__(self, version: _Optional[int] = ..., confirmed: _Optional[int] = ..., successors: _Optional[_Iterable[_Union[Successor, _Mapping]]] = ..., limit_ms: _Optional[int] = ..., armed: bool = ..., former_term: _Optional[int] = ..., former_member: _Optional[str] = ..., former_wait_ms: _Optional[int] = ..., former_promise_ms: _Optional[int] = ..., tested: _Optional[int] = ..., unreachable: _Optional[_Iterable[str]] = ..., dropped: _Optional[_Iterable[_Union[Successor, _Mapping]]] = ..., earlier: _Optional[_Iterable[_Union[Successor, _Mapping]]] = ...) -> None: ...

class Lineage(_message.Message):
    __slots__ = ("term", "sequence", "writer", "position", "confirmed", "settled")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    WRITER_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    term: int
    sequence: int
    writer: str
    position: str
    confirmed: str
    settled: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, term: _Optional[int] = ..., sequence: _Optional[int] = ..., writer: _Optional[str] = ..., position: _Optional[str] = ..., confirmed: _Optional[str] = ..., settled: _Optional[_Iterable[str]] = ...) -> None: ...

class Outcome(_message.Message):
    __slots__ = ("error", "message", "index", "handle", "term", "generation")
    ERROR_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    error: str
    message: str
    index: int
    handle: int
    term: int
    generation: int
    def __init__(self, error: _Optional[str] = ..., message: _Optional[str] = ..., index: _Optional[int] = ..., handle: _Optional[int] = ..., term: _Optional[int] = ..., generation: _Optional[int] = ...) -> None: ...

class Audit(_message.Message):
    __slots__ = ("index", "at_ms", "actor", "action", "target", "outcome", "previous")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    index: int
    at_ms: int
    actor: str
    action: str
    target: str
    outcome: str
    previous: bytes
    def __init__(self, index: _Optional[int] = ..., at_ms: _Optional[int] = ..., actor: _Optional[str] = ..., action: _Optional[str] = ..., target: _Optional[str] = ..., outcome: _Optional[str] = ..., previous: _Optional[bytes] = ...) -> None: ...

class State(_message.Message):
    __slots__ = ("settings", "applied", "digest", "highest_term", "last_handle", "groups", "members", "sessions", "renewed_index", "renewed_sequence", "drained_places", "history", "audit", "requests", "groups_from_file", "history_groups", "appointments", "drills", "quiet_ms", "roster", "feature_level", "awaited", "receipt_key", "marks", "rollback", "addresses", "sites")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    HIGHEST_TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_HANDLE_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    RENEWED_INDEX_FIELD_NUMBER: _ClassVar[int]
    RENEWED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_PLACES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FROM_FILE_FIELD_NUMBER: _ClassVar[int]
    HISTORY_GROUPS_FIELD_NUMBER: _ClassVar[int]
    APPOINTMENTS_FIELD_NUMBER: _ClassVar[int]
    DRILLS_FIELD_NUMBER: _ClassVar[int]
    QUIET_MS_FIELD_NUMBER: _ClassVar[int]
    ROSTER_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    AWAITED_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_KEY_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    ROLLBACK_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    SITES_FIELD_NUMBER: _ClassVar[int]
    settings: Settings
    applied: int
    digest: bytes
    highest_term: int
    last_handle: int
    groups: _containers.RepeatedCompositeFieldContainer[Group]
    members: _containers.RepeatedCompositeFieldContainer[GroupMembers]
    sessions: _containers.RepeatedCompositeFieldContainer[Session]
    renewed_index: _containers.RepeatedScalarFieldContainer[int]
    renewed_sequence: _containers.RepeatedScalarFieldContainer[int]
    drained_places: _containers.RepeatedCompositeFieldContainer[Label]
    history: _containers.RepeatedCompositeFieldContainer[Transition]
    audit: _containers.RepeatedCompositeFieldContainer[Audit]
    requests: _containers.RepeatedCompositeFieldContainer[RequestOutcome]
    groups_from_file: _containers.RepeatedScalarFieldContainer[str]
    history_groups: _containers.RepeatedScalarFieldContainer[str]
    appointments: _containers.RepeatedCompositeFieldContainer[Appointment]
    drills: _containers.RepeatedCompositeFieldContainer[Audit]
    quiet_ms: int
    roster: Roster
    feature_level: int
    awaited: _containers.RepeatedCompositeFieldContainer[Group]
    receipt_key: bytes
    marks: bytes
    rollback: Audit
    addresses: _containers.RepeatedScalarFieldContainer[str]
    sites: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, settings: _Optional[_Union[Settings, _Mapping]] = ..., applied: _Optional[int] = ..., digest: _Optional[bytes] = ..., highest_term: _Optional[int] = ..., last_handle: _Optional[int] = ..., groups: _Optional[_Iterable[_Union[Group, _Mapping]]] = ..., members: _Optional[_Iterable[_Union[GroupMembers, _Mapping]]] = ..., sessions: _Optional[_Iterable[_Union[Session, _Mapping]]] = ..., renewed_index: _Optional[_Iterable[int]] = ..., renewed_sequence: _Optional[_Iterable[int]] = ..., drained_places: _Optional[_Iterable[_Union[Label, _Mapping]]] = ..., history: _Optional[_Iterable[_Union[Transition, _Mapping]]] = ..., audit: _Optional[_Iterable[_Union[Audit, _Mapping]]] = ..., requests: _Optional[_Iterable[_Union[RequestOutcome, _Mapping]]] = ..., groups_from_file: _Optional[_Iterable[str]] = ..., history_groups: _Optional[_Iterable[str]] = ..., appointments: _Optional[_Iterable[_Union[Appointment, _Mapping]]] = ..., drills: _Optional[_Iterable[_Union[Audit, _Mapping]]] = ..., quiet_ms: _Optional[int] = ..., roster: _Optional[_Union[Roster, _Mapping]] = ..., feature_level: _Optional[int] = ..., awaited: _Optional[_Iterable[_Union[Group, _Mapping]]] = ..., receipt_key: _Optional[bytes] = ..., marks: _Optional[bytes] = ..., rollback: _Optional[_Union[Audit, _Mapping]] = ..., addresses: _Optional[_Iterable[str]] = ..., sites: _Optional[_Iterable[str]] = ...) -> None: ...

class Node(_message.Message):
    __slots__ = ("name", "role", "since", "incarnation", "peer", "api", "http", "zone")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    API_FIELD_NUMBER: _ClassVar[int]
    HTTP_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    name: str
    role: int
    since: int
    incarnation: bytes
    peer: str
    api: str
    http: str
    zone: str
    def __init__(self, name: _Optional[str] = ..., role: _Optional[int] = ..., since: _Optional[int] = ..., incarnation: _Optional[bytes] = ..., peer: _Optional[str] = ..., api: _Optional[str] = ..., http: _Optional[str] = ..., zone: _Optional[str] = ...) -> None: ...

class Roster(_message.Message):
    __slots__ = ("epoch", "level", "nodes", "removed")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    level: int
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    removed: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, epoch: _Optional[int] = ..., level: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., removed: _Optional[_Iterable[bytes]] = ...) -> None: ...

class GroupMembers(_message.Message):
    __slots__ = ("group", "members")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    group: str
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, group: _Optional[str] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class RequestOutcome(_message.Message):
    __slots__ = ("request_id", "outcome")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    request_id: str
    outcome: Outcome
    def __init__(self, request_id: _Optional[str] = ..., outcome: _Optional[_Union[Outcome, _Mapping]] = ...) -> None: ...

class Appointment(_message.Message):
    __slots__ = ("id", "group", "act", "kind", "slot", "to", "reason", "actor", "due_ms", "every_ms", "within", "blocked", "begun_ms", "outcome", "restart")
    ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ACT_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    EVERY_MS_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_FIELD_NUMBER: _ClassVar[int]
    BEGUN_MS_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RESTART_FIELD_NUMBER: _ClassVar[int]
    id: str
    group: str
    act: int
    kind: str
    slot: int
    to: str
    reason: str
    actor: str
    due_ms: int
    every_ms: int
    within: _containers.RepeatedScalarFieldContainer[str]
    blocked: _containers.RepeatedScalarFieldContainer[str]
    begun_ms: int
    outcome: str
    restart: RestartOptions
    def __init__(self, id: _Optional[str] = ..., group: _Optional[str] = ..., act: _Optional[int] = ..., kind: _Optional[str] = ..., slot: _Optional[int] = ..., to: _Optional[str] = ..., reason: _Optional[str] = ..., actor: _Optional[str] = ..., due_ms: _Optional[int] = ..., every_ms: _Optional[int] = ..., within: _Optional[_Iterable[str]] = ..., blocked: _Optional[_Iterable[str]] = ..., begun_ms: _Optional[int] = ..., outcome: _Optional[str] = ..., restart: _Optional[_Union[RestartOptions, _Mapping]] = ...) -> None: ...

class RestartOptions(_message.Message):
    __slots__ = ("members", "pending", "allow_downtime", "immediate", "force")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    ALLOW_DOWNTIME_FIELD_NUMBER: _ClassVar[int]
    IMMEDIATE_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedScalarFieldContainer[str]
    pending: bool
    allow_downtime: bool
    immediate: bool
    force: bool
    def __init__(self, members: _Optional[_Iterable[str]] = ..., pending: bool = ..., allow_downtime: bool = ..., immediate: bool = ..., force: bool = ...) -> None: ...

class RestartStep(_message.Message):
    __slots__ = ("member", "method", "downtime")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    DOWNTIME_FIELD_NUMBER: _ClassVar[int]
    member: str
    method: int
    downtime: str
    def __init__(self, member: _Optional[str] = ..., method: _Optional[int] = ..., downtime: _Optional[str] = ...) -> None: ...

class Restart(_message.Message):
    __slots__ = ("id", "actor", "reason", "at_ms", "steps", "promotable", "done", "phase", "term", "revision", "outcome", "succeeded", "changed_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    PROMOTABLE_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    id: str
    actor: str
    reason: str
    at_ms: int
    steps: _containers.RepeatedCompositeFieldContainer[RestartStep]
    promotable: int
    done: int
    phase: int
    term: int
    revision: int
    outcome: str
    succeeded: bool
    changed_ms: int
    def __init__(self, id: _Optional[str] = ..., actor: _Optional[str] = ..., reason: _Optional[str] = ..., at_ms: _Optional[int] = ..., steps: _Optional[_Iterable[_Union[RestartStep, _Mapping]]] = ..., promotable: _Optional[int] = ..., done: _Optional[int] = ..., phase: _Optional[int] = ..., term: _Optional[int] = ..., revision: _Optional[int] = ..., outcome: _Optional[str] = ..., succeeded: bool = ..., changed_ms: _Optional[int] = ...) -> None: ...
