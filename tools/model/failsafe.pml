/*
 * A Spin model of failsafe mode. `scripts/long/model-check` runs it; docs/development/failsafe.md has the argument.
 *
 * Safety: no process takes up a term while another, or its own earlier program, may still run.
 *
 * The Raft log is one atomic coordinator. An outage or a partition is a run in which it takes no
 * step for some member. Time advances in ticks, and timers count down. Clock drift is left out: it
 * only scales the intervals, as for ordinary leases. Any message may be lost or delayed. One Roles
 * message, one report, and one round of promise requests per primary are in flight at a time.
 *
 * There are three incarnations. 0 and 1 start in the successor set, and 2 may join. With -DCLONE, 2
 * has the member id of 1, as after a reboot or on a cloned host. -DEARLIER adds
 * `Failsafe.earlier` to that: 2 may replace a 1 that hangs, and take its place once it is gone. With
 * a second join, 1 may return. -DFIRST is the first owner.
 *
 * -DJOINS, -DRESTARTS, -DREMOVALS, -DTOGGLES, -DRESTORES and -DSTOPS allow that many of each event.
 * An incarnation has one certificate here, so a stop ends it for good.
 * -DWITHOUT_<RULE> removes one rule.
 */

#define N 3
#define NONE N
#define LEASE 2
#define BIT(p) (1 << (p))

#ifndef LIMIT
#define LIMIT 3
#endif
#ifndef FIRST
#define FIRST 0
#endif
#ifndef STOPS
#define STOPS 0
#endif
#ifndef TERMS
#define TERMS 3
#endif
#ifndef RESTARTS
#define RESTARTS 0
#endif
#ifndef REMOVALS
#define REMOVALS 0
#endif
#ifndef TOGGLES
#define TOGGLES 0
#endif
#ifndef RESTORES
#define RESTORES 0
#endif
#ifndef JOINS
#define JOINS 0
#endif

/* ---- the replicated state (coord/core/fsm/failsafe.py) ---- */

bool enabled_ = true;  /* the group's setting */
bool enforced = true;  /* the rules apply; outlasts the setting */
byte owner = NONE, term;
byte version = 1, confirmed = 1;
byte since[N];         /* the version that added it to the successor set; 0: not in it */
bool reported[N];      /* it is known to have stopped */
bool attached;         /* the owner's process still has the session that owns the slot */
bool armed;            /* the owner may extend its lease */
byte former;           /* the newest earlier term that may still be in use; 0: none */
byte lease;            /* until the owner's session may expire */
byte former_left;      /* until the failsafe limit of `former` has passed */

/* ---- each process (coord/client/failsafe/tracker.py) ---- */

bool gone[N];          /* it has stopped cleanly, or its witness saw it die */
byte lowest[N];        /* it promises to no lower term */
byte promised[N];      /* until its last promise ends */
byte offered[N], held[N];
bool must_wait[N];     /* its grant says that an earlier primary may be running */
byte running[N];       /* until its deadline as primary */
byte acked[N];         /* the part of `running` that heartbeats alone give it */
byte limit[N];
byte peers[N], seen[N];
bool extends[N];
bool current[N];       /* `running` comes from promises of the set that it has seen last */
byte round[N], answered[N];

/* ---- messages in flight ---- */

byte roles_to = NONE, roles_term, roles_peers, roles_version;
bool roles_wait, roles_enabled;
byte report_from = NONE, report_version, report_fenced;

byte restarts = RESTARTS, removals = REMOVALS, toggles = TOGGLES, restores = RESTORES, joins = JOINS;
byte stops = STOPS;
byte i;

#define SUCCESSORS ((since[0] > 0) | (since[1] > 0) << 1 | (since[2] > 0) << 2)
#define CONFIRMED(p) (since[p] > 0 && since[p] <= confirmed)
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define COUNT_DOWN(t) t = ((t) > 0 -> (t) - 1 : 0)

#ifdef WITHOUT_CONFIRMATION
#define ELIGIBLE(p) (!enforced || since[p] > 0)
#else
#define ELIGIBLE(p) (!enforced || CONFIRMED(p))
#endif

#ifdef WITHOUT_STOP_CONFIRMATION
#define CUTS_SHORT(p) (reported[p] && since[p])
#else
#define CUTS_SHORT(p) (reported[p] && CONFIRMED(p))
#endif

#ifdef WITHOUT_STOP_WAIT
#define AFTER_STOP 0
#else
#define AFTER_STOP LEASE
#endif

/* Without the rule, the report is a guess, as from another boot id. */
#ifdef WITHOUT_STOP_PROOF
#define HAS_PROOF(p) stops
#else
#define HAS_PROOF(p) gone[p]
#endif

#ifdef CLONE
#define ID_IS_FREE(p) (p == 0 || owner != 3 - p)
#else
#define ID_IS_FREE(p) true
#endif

/* ---- `Failsafe.earlier` (coord/core/failsafe.py), for the member whose processes are 1 and 2 ---- */

#ifdef EARLIER
byte earlier;          /* a bit for each entry that is kept */
bool follows[N];       /* it holds the other one's name, or knows of its stop */

#define PRESENT (SUCCESSORS & ~BIT(0))
#define STOPPED (reported[1] << 1 | reported[2] << 2)
#define IS_PROVABLE(p) (since[p] || earlier & BIT(p))

/* The entries that a primary may be asking (`_earlier`). */
#define ASKED(with_present) (CONFIRMED(1) || CONFIRMED(2) -> PRESENT : \
    (earlier && with_present -> earlier | PRESENT : earlier))
#ifdef WITHOUT_PRESENT_ENTRY
#define REQUIRED ASKED(false)
#else
#define REQUIRED ASKED(armed)
#endif

#ifdef WITHOUT_EVERY_NAME
#define TAKES_PLACE(p) (earlier & BIT(p) || earlier && follows[p])
#else
#define TAKES_PLACE(p) (earlier == BIT(p) || earlier && follows[p])
#endif

#ifdef WITHOUT_EVERY_STOP
#define EARLIER_STOPPED (earlier & STOPPED)
#else
#define EARLIER_STOPPED (earlier && !(earlier & ~STOPPED))
#endif

/* Without the rule, a process goes on promising under a name that it has given up. */
#ifdef WITHOUT_NAME_CHECK
#define NAME_IS_FREE(p) true
#else
#define NAME_IS_FREE(p) gone[p]
#endif

#ifdef WITHOUT_CLAIM_WAIT
#define AFTER_CLAIM(p) promised[p]
#else
#define AFTER_CLAIM(p) LEASE
#endif

/* It can become confirmed while its report is in flight, so it checks this itself. */
#define MAY_FENCE(p) CONFIRMED(p)

#define FOLLOW(p) \
    :: d_step { !gone[p] && !follows[p] && NAME_IS_FREE(3 - p) && REQUIRED & BIT(3 - p) -> \
        follows[p] = true; promised[p] = AFTER_CLAIM(p) } \
    :: d_step { since[p] > confirmed && HAS_SESSION(p) && earlier && follows[p] -> \
        version++; since[p] = confirmed; settle() }
#else
#define IS_PROVABLE(p) since[p]
#define EARLIER_STOPPED false
#define MAY_FENCE(p) true
#define FOLLOW(p)
#endif

/* ---- the coordinator ---- */

/* If no primary can be extending its lease, every successor is confirmed. */
inline settle() {
#ifdef EARLIER
    earlier = (CONFIRMED(1) || CONFIRMED(2) || !armed && !former -> 0 : earlier);
#endif
    if
    :: former && (CUTS_SHORT(0) || CUTS_SHORT(1) || CUTS_SHORT(2) || EARLIER_STOPPED) ->
        former_left = MIN(former_left, AFTER_STOP)
    :: enforced && !armed && !former ->
        confirmed = version;
        if
        :: !enabled_ -> enforced = false; since[0] = 0; since[1] = 0; since[2] = 0
        :: else
        fi
    :: else
    fi
}

inline vacate() { owner = NONE; attached = false; armed = false; lease = 0; settle() }

inline expire() {
#if defined(EARLIER) && !defined(WITHOUT_ENTRY_AT_EXPIRY)
    earlier = ASKED(armed);
#endif
    if :: armed -> former = term; former_left = LIMIT :: else fi;
    vacate()
}

inline drop_report() { report_from = NONE; report_version = 0; report_fenced = 0 }

inline register(p) {
#ifdef EARLIER
    earlier = REQUIRED;
    if :: report_from == 3 - p -> drop_report() :: else fi;  /* Its session has ended. */
#endif
    version++;
    since[p] = version; reported[p] = false;
#ifdef CLONE
    if
    :: p > 0 && since[3 - p] ->
#ifdef WITHOUT_INCARNATIONS
        since[p] = since[3 - p];
#endif
        if
        :: reported[3 - p] -> since[p] = since[3 - p]; promised[p] = AFTER_STOP
        :: else
        fi;
        since[3 - p] = 0
    :: else
    fi;
#endif
#ifdef EARLIER
    if :: p > 0 && since[p] > confirmed && TAKES_PLACE(p) -> since[p] = confirmed :: else fi;
#endif
    armed = armed || owner == p;
    settle()
}

inline apply_report() {
    if
#ifdef WITHOUT_CONFIRMED_REPORTER
    :: former && report_fenced > former && since[report_from] ->
#else
    :: former && report_fenced > former && CONFIRMED(report_from) ->
#endif
        former = 0; former_left = 0
    :: else
    fi;
    if
#ifdef WITHOUT_FORMER_CHECK
    :: report_from == owner && report_version > confirmed ->
#else
    :: report_from == owner && report_version > confirmed && !former ->
#endif
        confirmed = report_version;
        armed = armed && (enabled_ || confirmed < version)
    :: else
    fi;
    settle();
    drop_report()
}

/* ---- a member ---- */

inline drop_term(p) {
    offered[p] = 0; held[p] = 0; must_wait[p] = false; acked[p] = 0; limit[p] = 0;
    peers[p] = 0; seen[p] = 0; extends[p] = false; round[p] = 0; answered[p] = 0;
    current[p] = false
}

inline drop_roles() {
    roles_to = NONE; roles_term = 0; roles_peers = 0; roles_version = 0;
    roles_wait = false; roles_enabled = false
}

/* It never accepts this term again. */
inline give_up(p) { drop_term(p); if :: roles_to == p -> drop_roles() :: else fi }

inline stop(p) { if :: held[p] -> running[p] = 0 :: else fi; give_up(p) }

inline receive_roles(p) {
    lowest[p] = MAX(lowest[p], roles_term);
    if :: !held[p] -> offered[p] = roles_term; must_wait[p] = roles_wait :: else fi;
    peers[p] = roles_peers & ~BIT(p);
    extends[p] = roles_enabled && (roles_peers & BIT(p));
    current[p] = current[p] && seen[p] == roles_version;
    seen[p] = roles_version;
    drop_roles()
}

inline take_up(p) {
    assert(!running[0] && !running[1] && !running[2]);
    held[p] = offered[p]; offered[p] = 0; must_wait[p] = false;
    running[p] = lease; acked[p] = lease; limit[p] = LIMIT - LEASE + lease
}

#ifdef WITHOUT_WAITING
#define MAY_TAKE_UP(p) true
#else
#define MAY_TAKE_UP(p) (!must_wait[p] || !promised[p])
#endif

#ifdef WITHOUT_UNANIMITY
#define ENOUGH(p) (peers[p] == 0 || (answered[p] & peers[p]))
#else
#define ENOUGH(p) ((answered[p] & peers[p]) == peers[p])
#endif

#ifdef WITHOUT_LIMIT
#define EXTENSION(p) round[p]
#else
#define EXTENSION(p) MIN(round[p], limit[p])
#endif

#ifdef WITHOUT_ACK_DELAY
#define ADOPTED(p) seen[p]
#else
#define ADOPTED(p) (current[p] || running[p] <= acked[p] -> seen[p] : 0)
#endif

#ifdef WITHOUT_FENCE_DELAY
#define FENCED(p) (held[p] -> held[p] : lowest[p])
#else
#define FENCED(p) (promised[p] || !MAY_FENCE(p) -> 0 : (held[p] -> held[p] : lowest[p]))
#endif

#ifdef WITHOUT_RESTART_WAIT
#define AFTER_RESTART 0
#else
#define AFTER_RESTART LEASE
#endif

/* Safety holds without the comparison of terms, so `lowest` need not survive a restart. Without it,
 * a successor would go on promising, and never take over. */
#define WILL_PROMISE(q, t) (!gone[q] && !held[q] && t >= lowest[q])

/* A request is answered at any time during its round. A later answer would not count. */
#define ANSWER(p, q) \
    :: d_step { round[p] && (peers[p] & ~answered[p] & BIT(q)) && WILL_PROMISE(q, held[p]) -> \
        promised[q] = LEASE; answered[p] = answered[p] | BIT(q) }

/* Only the owner's session is modelled. The others may have one at any time. */
#define HAS_SESSION(p) (!gone[p] && (owner != p || attached))
#define SOME_PEER(p) ((peers[0] | peers[1] | peers[2] | roles_peers) & BIT(p))
#define LATEST_TERM (owner == NONE -> term + 1 : term)

#define STEPS(p) \
    /* A heartbeat is acknowledged. */ \
    :: d_step { owner == p && attached -> \
        lease = LEASE; \
        if \
        :: held[p] && running[p] -> \
            running[p] = LEASE; acked[p] = LEASE; limit[p] = LIMIT; current[p] = false \
        :: else \
        fi } \
    /* It stops its work, and releases the slot if it still owns it. */ \
    :: d_step { held[p] || owner == p && attached -> \
        stop(p); if :: owner == p -> vacate() :: else fi } \
    /* The successor set. */ \
    :: d_step { enforced && joins && !since[p] && ID_IS_FREE(p) && HAS_SESSION(p) -> \
        joins--; register(p) } \
    :: d_step { removals && since[p] && owner != p -> \
        removals--; since[p] = 0; version++; settle() } \
    /* Grants. */ \
    :: d_step { owner == NONE && term < TERMS && ELIGIBLE(p) -> \
        stop(p); owner = p; attached = !gone[p]; term++; lease = LEASE; armed = enforced } \
    :: d_step { owner == p && attached && roles_to == NONE && lowest[p] <= term \
            && (lowest[p] < term || held[p] || offered[p]) -> \
        roles_to = p; roles_term = term; roles_peers = SUCCESSORS; roles_version = version; \
        roles_wait = former > 0; roles_enabled = enabled_ } \
    :: d_step { roles_to == p -> receive_roles(p) } \
    :: d_step { offered[p] && owner == p && lease && MAY_TAKE_UP(p) -> take_up(p) } \
    /* A member without the slot learns of later terms one by one. */ \
    :: d_step { owner != p && (since[p] || SOME_PEER(p)) && !held[p] && lowest[p] < LATEST_TERM -> lowest[p]++ } \
    /* Promises. */ \
    :: d_step { held[p] && extends[p] && running[p] -> round[p] = LEASE; answered[p] = 0 } \
    ANSWER(p, (p + 1) % N) \
    ANSWER(p, (p + 2) % N) \
    :: d_step { round[p] && extends[p] && ENOUGH(p) -> \
        if \
        :: MAY_EXTEND(p) -> \
            assert(running[p] || !running[0] && !running[1] && !running[2]); \
            current[p] = current[p] || EXTENSION(p) > running[p]; \
            running[p] = MAX(running[p], EXTENSION(p)) \
        :: else \
        fi; \
        round[p] = 0; answered[p] = 0 } \
    /* Reports. */ \
    :: d_step { report_from == NONE && since[p] && HAS_SESSION(p) \
            && (ADOPTED(p) > confirmed || former && FENCED(p) > former) -> \
        report_from = p; report_version = ADOPTED(p); report_fenced = FENCED(p) } \
    /* It stops for good without reaching a node. The proof arrives at any later time. */ \
    :: d_step { stops && !gone[p] -> \
        stops--; stop(p); gone[p] = true; attached = attached && owner != p; \
        lowest[p] = 0; promised[p] = 0 } \
    :: d_step { HAS_PROOF(p) && IS_PROVABLE(p) && !reported[p] -> reported[p] = true; settle() } \
    /* The process loses its memory. Under the agent, its program runs until the deadline. */ \
    :: d_step { restarts -> \
        restarts--; give_up(p); attached = attached && owner != p; \
        lowest[p] = 0; promised[p] = AFTER_RESTART }

#ifdef WITHOUT_FINAL_DEADLINE
#define MAY_EXTEND(p) true
#else
#define MAY_EXTEND(p) running[p]
#endif

inline tick() {
    COUNT_DOWN(lease);
    COUNT_DOWN(former_left);
    for (i : 0 .. N - 1) {
        COUNT_DOWN(promised[i]); COUNT_DOWN(running[i]); COUNT_DOWN(acked[i]);
        COUNT_DOWN(limit[i]); COUNT_DOWN(round[i]);
        if :: !round[i] -> answered[i] = 0 :: else fi;
#ifndef WITHOUT_FINAL_DEADLINE
        if :: held[i] && !running[i] -> give_up(i) :: else fi;
#endif
    }
}

inline restore() {
    for (i : 0 .. N - 1) { since[i] = 0 }
    drop_report();
    version++;
    owner = NONE; attached = false; armed = false;
#ifndef WITHOUT_RESTORE_WAIT
    former = term; former_left = LIMIT;
#endif
    settle()
}

inline toggle() {
    enabled_ = !enabled_;
    enforced = true;
    version++;
#ifdef WITHOUT_OFF_CONFIRMATION
    if :: !enabled_ -> armed = false :: else fi;
#endif
    settle()
}

active proctype group() {
    d_step {
        since[0] = 1; since[1] = 1;
        owner = FIRST; attached = true; term = 1; armed = true; lease = LEASE
    }
end:
    do
    STEPS(0)
    STEPS(1)
    STEPS(2)
    FOLLOW(1)
    FOLLOW(2)
    :: d_step { owner != NONE && !lease -> expire() }
    :: d_step { report_from != NONE -> apply_report() }
    :: d_step { former && !former_left -> former = 0; settle() }
    :: d_step { toggles -> toggles--; toggle() }
    /* The quiet period after a restore has covered the ordinary lease. */
    :: d_step { restores && enforced && !lease -> restores--; restore(); i = 0 }
    :: d_step { tick(); i = 0 }
    od
}
