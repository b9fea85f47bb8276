/*
 * A Spin model of coord/core/vouching.py. `scripts/long/model-check` runs it. The rules have the
 * numbers of docs/development/vouching.md.
 *
 * Safety: a member never runs on a vouched lease once its slot may have gone to another.
 *
 * There is one session, and the model follows one of its heartbeats, which is sent at any moment
 * and never reaches the log. Renewals in the log are those of earlier heartbeats. The leader may
 * find the session's expiry due at any time. Requests and answers may be lost, late or repeated.
 * Time advances in ticks, and timers count down. Clock drift is left out.
 *
 * Raft is one log. Each node has a prefix of it, and has applied a prefix of that. Any node with
 * the whole log may act as leader. A stall is a run in which a node copies and applies nothing.
 *
 * -DEVENTS lists what else may happen, as in RENEW+RESTART. -DFAULTS limits the restarts and
 * truncations, and -DENTRIES the length of the log. -DWITHOUT=<RULE> removes one rule.
 */

/* Log entries. The leader can always propose EXPIRE, and the others if they are among the EVENTS. */
#define EXPIRE 0
#define RENEW 1
#define CLAIM 2      /* Ends a session that has no renewal. With this event, it starts without one. */
#define FORCE 4      /* `failover --now` */
#define LEVEL 8      /* Raises the feature level. With this event, the cluster starts below it. */
#define ROSTER 16    /* Changes to the next set of voters. */
/* Other events. */
#define RESTART 32
#define DAMAGE 64    /* A restart that loses acknowledged entries. */
#define TRUNCATE 128 /* A new leader lacks the last entry. */
#define SNAPSHOT 256
#define RESTORE 512
#define BEHIND 1024  /* One node starts without the session's Open. */
#define MAY(event) (((EVENTS) & (event)) != 0)

mtype = {
  NOTHING,
  /* 1 */ VOUCH_MAJORITY, SAME_VOTERS,
  /* 2 */ LIVE_SESSION, LOG_SCAN, SNAPSHOT_CHECK, FIRST_RENEWAL, ASKER_APPLIED, CONSENT_INDEX,
          START_INDEX, ABSTENTION, LEVEL_INDEX, RESTORE_LIMIT,
  /* 3 */ CONSENT_MAJORITY, PRESENT_CONSENT,
  /* 4 */ CONSENT_APPLIED, VOUCH_WAIT, OWN_ARRIVAL,
  /* 5 */ START_WAIT, ROSTER_WAIT,
  /* 6 */ COMPARISON
};
#ifndef WITHOUT
#define WITHOUT NOTHING
#endif
#define HAS(rule) (WITHOUT != rule)
#define REQUIRE(rule, condition) (WITHOUT == rule || (condition))

#ifndef N
#define N 3
#endif
#ifndef FAULTS
#define FAULTS 1
#endif
#ifndef ENTRIES
#define ENTRIES 4
#endif
#ifndef LEASE
#define LEASE 1
#endif
#define LEASE_MAX (LEASE + 1)

/* The voters of three rosters, as bits. The first and the last have majorities that are disjoint. */
#define ALL ((1 << N) - 1)
#ifdef GROW
#define VOTERS(roster) (ALL >> (2 - (roster)))
#else
#define VOTERS(roster) (ALL >> (roster))
#endif
#define BIT(n) (1 << (n))
#define COUNT(s) (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1) + ((s) >> 3 & 1) + ((s) >> 4 & 1))
#define MAJORITY(nodes, roster) (2 * COUNT((nodes) & VOTERS(roster)) > COUNT(VOTERS(roster)))
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define COUNT_DOWN(timer) timer = MAX(timer - 1, 0)

/* ---- the log ---- */

#define OPEN 1                       /* The index of the session's Open. */
#define START (MAY(CLAIM) -> 1 : 2)  /* Entries up to here are committed at the start. */
#define EVERY_INDEX 255

/* What holds once the log is applied up to some index. */
typedef Applied {
  byte renewed;  /* The index of the last renewal, or of the Open. */
  byte ending;   /* The index of the last EXPIRE or FORCE, even if that had no effect. */
  byte roster;
  bool live, forced, has_level
}
Applied at[ENTRIES + 2];
byte last, committed;
#define LAST_RENEWAL(i) (REQUIRE(FIRST_RENEWAL, at[i].renewed > OPEN) -> at[i].renewed : 0)

/* ---- the nodes ---- */

byte logged[N], applied[N];
bool abstains[N];
bool installs[N];       /* A snapshot has replaced the log, but not yet the state. */
byte bound[N];          /* `Voter._bound_until_ms` */
byte consented[N];      /* `Voter._consented` */
byte unknown_up_to[N];  /* `Voter.unknown_up_to` */
byte may_vouch_for[N];  /* What is left of `lease_max` since `Voter.applied_ms`. */
#define STATE(n) at[applied[n]]
#define ROSTER_OF(n) at[logged[n]].roster
#define VOTES(n) ((VOTERS(ROSTER_OF(n)) & BIT(n)) != 0)

/* The nodes that have consented to the expiry of the last committed renewal, by roster. Consent for
 * an earlier renewal, or under a roster that cannot return, ends no session and is left out. */
byte consents[3];
#define DUE at[committed].renewed
#define CONSENTS(n) consents[(HAS(PRESENT_CONSENT) -> ROSTER_OF(n) : 0)]

/* ---- the heartbeat ---- */

byte lease;     /* What is left of the lease on the member's clock. 0: it has not been sent. */
byte waited;    /* Since it reached the asking node. That takes no time, which is the worst case. */
byte asked_wait, asked_index, asked_roster;  /* The `VouchRequest`, once its wait is above 0. */
byte vouched;   /* The nodes that have vouched. */
bool running;   /* It was acknowledged. */
bool excused;   /* It was sent before any `failover --now`, which does not wait for such a lease. */

byte faults;
bool restored;  /* The nodes apply nothing more, and a restored cluster waits for `quiet`. */
byte quiet;
hidden byte k, holders, roster_before;

#define ENDED (!at[committed].live && !(at[committed].forced && excused))
#define REPLACED (ENDED || (restored && quiet == 0))

/* ---- the rules ---- */

/* Rule 1, `request_for`. The asking node is at index `i`, and need not be a voter. */
#define MAY_ASK(i) (lease && !asked_wait && !running && waited < LEASE && i <= last \
  && REQUIRE(ASKER_APPLIED, i <= committed) && at[i].live && at[i].has_level)

inline ask(i, its_roster) {
  asked_wait = LEASE - waited; asked_index = LAST_RENEWAL(i); asked_roster = its_roster
}

/* Rule 2, `Voter.vouch`. A node that has yet to apply the Open relies on the request. */
#define KNOWN_RENEWAL(n) (STATE(n).live -> MAX(asked_index, LAST_RENEWAL(applied[n])) \
  : (REQUIRE(LIVE_SESSION, applied[n] < asked_index) -> asked_index : 0))
#define MAY_VOUCH(n) (asked_wait && VOTES(n) \
  && REQUIRE(SAME_VOTERS, ROSTER_OF(n) == asked_roster) \
  && REQUIRE(SNAPSHOT_CHECK, !installs[n]) \
  && REQUIRE(LOG_SCAN, installs[n] || at[logged[n]].ending <= applied[n]) \
  && REQUIRE(RESTORE_LIMIT, asked_wait <= may_vouch_for[n]) \
  && REQUIRE(CONSENT_INDEX, KNOWN_RENEWAL(n) > consented[n]) \
  && KNOWN_RENEWAL(n) > unknown_up_to[n])

inline vouch(n) {
  bound[n] = (HAS(VOUCH_WAIT) -> MAX(bound[n], asked_wait) : bound[n]);
  vouched = vouched | BIT(n);
  if
  :: REQUIRE(VOUCH_MAJORITY, MAJORITY(vouched, asked_roster)) ->
     running = true;
     /* Further answers could only delay an expiry. */
     asked_wait = 0; asked_index = 0; asked_roster = 0; vouched = 0
  :: else
  fi
}

/* Rule 2, `Voter.begin`. */
inline begin(n) {
  if
  :: unknown_up_to[n] == EVERY_INDEX && STATE(n).has_level && REQUIRE(ABSTENTION, !abstains[n]) ->
     unknown_up_to[n] = (HAS(START_INDEX) && HAS(LEVEL_INDEX) -> logged[n] : 0)
  :: else
  fi
}

/* Rule 4, `Voter.consent`. */
#define MAY_CONSENT(n) (STATE(n).live && !bound[n] && REQUIRE(CONSENT_APPLIED, applied[n] >= DUE))
#define IS_ASKED(n) (VOTES(n) && at[committed].has_level && ROSTER_OF(n) >= at[committed].roster)

inline consent(n) {
  consented[n] = DUE;
  CONSENTS(n) = CONSENTS(n) | BIT(n)
}

/* Rule 3, `Consents.update`. PRESENT_CONSENT stands for two conditions: that the leader consents at
 * this moment, and that the others did so under the same roster. */
#define MAY_EXPIRE(n) (STATE(n).renewed == DUE && REQUIRE(PRESENT_CONSENT, MAY_CONSENT(n)) \
  && REQUIRE(CONSENT_MAJORITY, MAJORITY(CONSENTS(n) | BIT(n), ROSTER_OF(n))))

/* Rule 5, `Voter.follow`. */
inline set_log(n, length) {
  roster_before = ROSTER_OF(n);
  logged[n] = length;
  bound[n] = (HAS(ROSTER_WAIT) && ROSTER_OF(n) != roster_before -> LEASE : bound[n]);
  abstains[n] = abstains[n] && logged[n] < last;
  begin(n)
}

/* Rule 5, and what a new process has forgotten. */
inline restart(n, length) {
  faults++;
  logged[n] = length; applied[n] = (length < START -> length : START); installs[n] = false;
  consented[n] = 0; unknown_up_to[n] = EVERY_INDEX; may_vouch_for[n] = LEASE_MAX;
  bound[n] = (HAS(START_WAIT) -> LEASE : 0);
  begin(n)
}

/* ---- Raft and the state machine ---- */

#define LEADS(n) (logged[n] == last && last < ENTRIES && STATE(n).live && applied[n] >= START \
  && !abstains[n] && !installs[n])

inline copy_state(to, from) {
  at[to].renewed = at[from].renewed; at[to].ending = at[from].ending;
  at[to].roster = at[from].roster; at[to].live = at[from].live;
  at[to].forced = at[from].forced; at[to].has_level = at[from].has_level
}

inline propose(n, entry) {
  last++;
  copy_state(last, last - 1);
  if
  :: entry == EXPIRE ->  /* Rule 6. */
     at[last].ending = last;
     at[last].live = at[last].live && !REQUIRE(COMPARISON, at[last].renewed == STATE(n).renewed)
  :: entry == FORCE && at[last].live ->
     at[last].ending = last; at[last].live = false; at[last].forced = true
  :: entry == RENEW && at[last].live -> at[last].renewed = last
  :: entry == CLAIM && at[last].renewed == OPEN -> at[last].live = false
  :: entry == LEVEL -> at[last].has_level = true
  :: entry == ROSTER -> at[last].roster++
  :: else
  fi;
  set_log(n, last)
}

inline commit() {
  holders = 0;
  for (k : 0 .. N - 1) { holders = holders | (logged[k] > committed) << k };
  if
  :: MAJORITY(holders, at[last].roster) ->
     committed++;
     for (k : 0 .. 2) {
       if
       :: DUE == committed || (HAS(PRESENT_CONSENT) && k < at[committed].roster) -> consents[k] = 0
       :: else
       fi
     }
  :: else
  fi;
  skip  /* A loop cannot end a d_step. */
}

inline apply(n) {
  applied[n] = (installs[n] -> logged[n] : applied[n] + 1);
  installs[n] = false; may_vouch_for[n] = LEASE_MAX;
  begin(n)
}

inline truncate() {
  faults++; last--;
  for (k : 0 .. N - 1) { if :: logged[k] > last -> set_log(k, last) :: else fi };
  copy_state(last + 1, ENTRIES + 1)  /* That one is always empty. */
}

inline tick() {
  for (k : 0 .. N - 1) {
    COUNT_DOWN(bound[k]);
    if :: MAY(RESTORE) -> COUNT_DOWN(may_vouch_for[k]) :: else fi
  };
  /* Without OWN_ARRIVAL, the lease counts from an earlier heartbeat that is still waiting. */
  waited = waited + (waited < LEASE && REQUIRE(OWN_ARRIVAL, lease > 0));
  COUNT_DOWN(lease); COUNT_DOWN(quiet)
}

/* ---- every order of events ---- */

proctype node(byte me) {
end:
  do
  :: d_step { MAY_VOUCH(me) -> vouch(me) }
  :: d_step { IS_ASKED(me) && MAY_CONSENT(me) -> consent(me) }
  :: d_step { LEADS(me) && STATE(me).has_level && MAY_EXPIRE(me) -> consent(me); propose(me, EXPIRE) }
  :: d_step { LEADS(me) && !STATE(me).has_level -> propose(me, EXPIRE) }
  :: d_step { LEADS(me) && MAY(RENEW) -> propose(me, RENEW) }
  :: d_step { LEADS(me) && MAY(CLAIM) -> propose(me, CLAIM) }
  :: d_step { LEADS(me) && MAY(FORCE) -> propose(me, FORCE) }
  :: d_step { LEADS(me) && !at[last].has_level -> propose(me, LEVEL) }
  :: d_step { LEADS(me) && MAY(ROSTER) && at[last].roster == at[committed].roster &&
       at[last].roster < 2 -> propose(me, ROSTER) }
  :: d_step { logged[me] < last && !installs[me] -> set_log(me, logged[me] + 1) }
  :: d_step { applied[me] < logged[me] && applied[me] < committed && !restored -> apply(me) }
  :: d_step { MAY(SNAPSHOT) && logged[me] < committed -> installs[me] = true; set_log(me, committed) }
  :: d_step { MAY(RESTART) && faults < FAULTS -> restart(me, logged[me]) }
  /* The entries beyond the commit had not been synced. */
  :: d_step { MAY(RESTART) && faults < FAULTS && logged[me] > committed -> restart(me, committed) }
  :: d_step { MAY(DAMAGE) && faults < FAULTS -> abstains[me] = true; restart(me, OPEN) }
  od
}

/* An asking node that has applied the log up to `index`. Its log may have a later roster. */
proctype asker(byte index) {
end:
  do
  :: d_step { MAY_ASK(index) && at[index].roster == 0 -> ask(index, 0) }
  :: d_step { MAY_ASK(index) && at[index].roster <= 1 && at[last].roster >= 1 -> ask(index, 1) }
  :: d_step { MAY_ASK(index) && at[last].roster == 2 -> ask(index, 2) }
  od
}

init {
  byte number;
  atomic {
    last = START; committed = START;
    for (number : 0 .. START) {
      at[number].renewed = number; at[number].live = number >= OPEN;
      at[number].has_level = !MAY(LEVEL)
    };
    for (number : 0 .. N - 1) {
      logged[number] = (MAY(BEHIND) && number == 0 -> 0 : START); applied[number] = logged[number];
      unknown_up_to[number] = (MAY(LEVEL) -> EVERY_INDEX : 0); may_vouch_for[number] = LEASE_MAX;
      run node(number)
    };
    for (number : OPEN .. ENTRIES) { run asker(number) }
  };
end:
  do
  :: d_step { !lease -> lease = LEASE; excused = !at[committed].forced }
  :: d_step { lease != 1 -> tick() }  /* Nothing after the end of the lease matters. */
  :: d_step { committed < last -> commit() }
  :: d_step { MAY(TRUNCATE) && faults < FAULTS && committed < last -> truncate() }
  :: d_step { MAY(RESTORE) && !restored -> restored = true; quiet = LEASE_MAX }
  :: d_step { REPLACED -> assert(!running) }
  od
}
