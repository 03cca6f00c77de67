/* A model of one partition with three replicas and two records, for the model checker spin.

   Replicas learn the controller's decisions late. Leases are left out, so a deposed leader may go on for any time.
   Choose one scenario:

     OUTAGE       nodes are fenced and restart. One of them loses its last record, and does not know.
     ONE_IN_SYNC  the same with min.insync.replicas=1. A record may be lost, but only if no running replica has it.
     KNOWN_LOSS   the same with min.insync.replicas=1, and the node knows of its loss.
     FIGURE_8     an outage after figure 8 of the Raft paper: a replica that is not eligible has the highest epoch.
     WRONG_EPOCH  an outage after which a stale replica reports the current epoch for records of an earlier one.
     POWER_CUT    all nodes lose power, and the last one stays off.
     LOWER_MIN    nodes are fenced, and an operator lowers min.insync.replicas.
     CUT_LEADER   the first leader loses its links to both followers, but still reaches the controller.

   FIGURE_8 and WRONG_EPOCH can be combined with ONE_IN_SYNC, which allows elections that are not confirmed.
   CHANGES limits the number of metadata changes, and FIRST_ISR is the ISR at the start, as a bit mask.
   Each WITHOUT_... takes one rule out. test_spin.py shows that spin then finds a violation. */

#define NONE 3
#define IN(node, set) (((set) >> (node)) & 1)
#define ONLY(node) (1 << (node))
#define SIZE(set) (IN(0, set) + IN(1, set) + IN(2, set))
#define FIRST(set) (IN(0, set) -> 0 : (IN(1, set) -> 1 : (IN(2, set) -> 2 : NONE)))

#if defined(KNOWN_LOSS) || defined(ONE_IN_SYNC)
#define FIRST_MIN_ISR 1
#else
#define FIRST_MIN_ISR 2
#endif
#if defined(OUTAGE) || defined(ONE_IN_SYNC) || defined(KNOWN_LOSS) || defined(FIGURE_8) || defined(WRONG_EPOCH)
#define RESTARTS
#endif
#ifndef CHANGES
#define CHANGES 3
#endif
#ifndef FIRST_ISR
#if defined(CUT_LEADER) || defined(POWER_CUT)
#define FIRST_ISR 7
#else
#define FIRST_ISR 3
#endif
#endif
#if defined(CUT_LEADER) || defined(POWER_CUT)
#define MAY_CHANGE true
#else
#define MAY_CHANGE (version < CHANGES)
#endif

#if defined(FIGURE_8) || defined(WRONG_EPOCH)
#define FIRST_EPOCH 3
#else
#define FIRST_EPOCH 1
#endif

/* A replica, with the metadata that it has applied. A record is the leader epoch in which it was written.
   outdated: the followers whose acknowledgement is from an earlier process. */
typedef Replica {
  byte leader, version, proposed, silent, outdated, epoch_start, high_watermark, end, log[2], acked[3];
  byte epoch = FIRST_EPOCH;
  byte isr = FIRST_ISR;
  byte min_isr = FIRST_MIN_ISR
}
Replica replicas[3];

/* The controller. Sets of nodes are bit masks. restarted: the ELR members that have restarted since they were in sync.
   stopped_cleanly: those of them whose logs are as the process that was in sync has closed them. */
byte leader, version, elr, fenced, restarted, stopped_cleanly;
byte epoch = FIRST_EPOCH, isr = FIRST_ISR, min_isr = FIRST_MIN_ISR;

/* The world. */
byte committed[2];
/* How far the scenario's first steps have come. */
byte prepared;
bit is_damaged, is_cut, is_off;
hidden byte i, lowest, members, candidates, best, winner;

#define ME replicas[me]
#define MY_LEADER replicas[ME.leader]
#define REACHES(a, b) (!is_cut || (a != 0 && b != 0))
#define FOLLOWS (ME.leader != NONE && ME.leader != me && REACHES(me, ME.leader) && MY_LEADER.leader == ME.leader && MY_LEADER.epoch == ME.epoch)
#define IS_PREFIX (ME.end == 0 || ME.log[ME.end - 1] == MY_LEADER.log[ME.end - 1])
#ifdef WRONG_EPOCH
/* With one witness, nothing exposes a wrong epoch at the very offset where that epoch begins. */
#define REPORTED(node, offset) (replicas[node].log[offset] == 1 && (offset == 1 || FIRST_MIN_ISR == 2) -> FIRST_EPOCH : replicas[node].log[offset])
#else
#define REPORTED(node, offset) replicas[node].log[offset]
#endif
#define LAST_EPOCH(node) REPORTED(node, replicas[node].end - 1)
#define LOG_END(node) (replicas[node].end == 0 -> 0 : 4 * LAST_EPOCH(node) + replicas[node].end)
#define HAS(node, offset) (!committed[offset] || replicas[node].log[offset] == committed[offset])
#define IS_COMPLETE(node) (!IN(node, isr) || (HAS(node, 0) && HAS(node, 1)))

/* Safety: an offset is committed once, and every member of the ISR has all committed records. */
inline check_isr() { assert(IS_COMPLETE(0) && IS_COMPLETE(1) && IS_COMPLETE(2)) }

inline advance_high_watermark() {
  lowest = ME.end;
#ifdef WITHOUT_MAXIMAL_ISR
  members = ME.isr;
#else
  members = ME.isr | ME.proposed;
#endif
  for (i : 0 .. 2) { lowest = (i != me && IN(i, members) && ME.acked[i] < lowest -> ME.acked[i] : lowest) }
  do
  :: ME.leader == me && SIZE(ME.isr) >= ME.min_isr && ME.high_watermark < lowest ->
     assert(HAS(me, ME.high_watermark));
     committed[ME.high_watermark] = ME.log[ME.high_watermark];
     ME.high_watermark++
  :: else -> break
  od;
  check_isr()
}

/* kraft/metadata/partition_change.py. successors: the replicas that may get the leadership. compared: the one
   whose log has won a comparison. */
inline change_partition(wanted_isr, successors, compared) {
  members = wanted_isr;
  elr = (elr | isr) & ~members;
  isr = members;
  if
  :: !IN(leader, isr & successors) ->
#ifdef WITHOUT_COMPARISON
     candidates = elr;
#else
     candidates = (elr & ~restarted) | compared;
#endif
#ifdef WITHOUT_ELIGIBLE_SUCCESSOR
     candidates = 7;
#endif
     leader = (isr & successors -> FIRST(isr & successors) : FIRST(candidates & successors & ~fenced));
     if
     :: leader != NONE && !IN(leader, isr) -> elr = (elr | isr) & ~ONLY(leader); isr = ONLY(leader)
     :: else
     fi;
     epoch++
  :: else
  fi;
  elr = (SIZE(isr) >= min_isr -> 0 : elr);
  restarted = restarted & elr;
  stopped_cleanly = stopped_cleanly & elr;
  version++;
#ifdef CUT_LEADER
  /* A cluster in which nothing more happens stops writing metadata. */
  assert(version <= 6);
#endif
  check_isr()
}

inline forget_followers() { ME.acked[0] = 0; ME.acked[1] = 0; ME.acked[2] = 0; ME.silent = 0; ME.outdated = 0 }

#ifdef WITHOUT_SILENCE_RULE
#define IS_SILENT(follower) false
#else
#define IS_SILENT(follower) IN(follower, ME.silent)
#endif
#ifdef CUT_LEADER
#define MAY_LEAVE(follower) (ME.acked[follower] < ME.end && !REACHES(me, follower))
#elif defined(POWER_CUT)
#define MAY_LEAVE(follower) false
#else
#define MAY_LEAVE(follower) true
#endif
#define MAY_JOIN(follower) (ME.acked[follower] >= ME.high_watermark && ME.acked[follower] >= ME.epoch_start && !IS_SILENT(follower) && !IN(follower, ME.outdated) && !(is_off && follower == 2))
#define MAY_PROPOSE(follower) (ME.leader == me && !ME.proposed && (IN(follower, ME.isr) -> MAY_LEAVE(follower) : MAY_JOIN(follower)))

inline propose(follower) {
  ME.proposed = ME.isr ^ ONLY(follower);
#ifdef CUT_LEADER
  ME.silent = ME.silent | (ME.isr & ONLY(follower))
#endif
}

inline restart() {
  stopped_cleanly = stopped_cleanly & ~ONLY(me);
  restarted = restarted | (elr & ONLY(me));
  forget_followers();
  ME.leader = NONE; ME.epoch = 0; ME.version = 0; ME.proposed = 0; ME.isr = FIRST_ISR; ME.epoch_start = 0; ME.high_watermark = 0;
  for (i : 0 .. 2) {
    replicas[i].outdated = replicas[i].outdated | (replicas[i].acked[me] -> ONLY(me) : 0);
    /* The controller refuses a proposal for the old process, unless it has decided already. */
    replicas[i].proposed = (replicas[i].version == version && IN(me, replicas[i].proposed & ~replicas[i].isr) -> 0 : replicas[i].proposed)
  }
  skip
}

/* kraft/metadata/log_comparison.py. A replica answers once it knows that the partition has no leader. */
#define RUNNING (7 & ~fenced)
#define WITNESSES (elr & RUNNING)
#define HAS_ANSWERED(node) (!IN(node, RUNNING) || replicas[node].leader == NONE)
#ifdef WITHOUT_SECOND_WITNESS
#define IS_CONFIRMED (SIZE(RUNNING) > 1)
#else
#define IS_CONFIRMED (SIZE(WITNESSES) > 1 || (WITNESSES & stopped_cleanly))
#endif
#define MAY_COMPARE (leader == NONE && WITNESSES && (IS_CONFIRMED || WITNESSES == elr) && HAS_ANSWERED(0) && HAS_ANSWERED(1) && HAS_ANSWERED(2))
#ifdef WITHOUT_ASKING_ALL
#define MAY_WIN WITNESSES
#elif defined(WITHOUT_ELIGIBLE_WINNER)
#define MAY_WIN RUNNING
#else
#define MAY_WIN (IS_CONFIRMED -> WITNESSES : RUNNING)
#endif
#ifdef WITHOUT_EPOCH_START
#define SAME_START(node, other) true
#else
#define SAME_START(node, other) ((REPORTED(node, 0) == LAST_EPOCH(other)) == (REPORTED(other, 0) == LAST_EPOCH(other)))
#endif
#define REACHES_END(node, other) (REPORTED(node, replicas[other].end - 1) == LAST_EPOCH(other) || REPORTED(node, 1) == LAST_EPOCH(other))
#ifdef WITHOUT_CONTAINMENT
#define CONTAINS(node, other) true
#else
#define CONTAINS(node, other) (replicas[other].end == 0 || (REACHES_END(node, other) && SAME_START(node, other)))
#endif
#define ANY_RUNNING_HAS(offset) ((IN(0, RUNNING) && HAS(0, offset)) || (IN(1, RUNNING) && HAS(1, offset)) || (IN(2, RUNNING) && HAS(2, offset)))

inline compare_logs() {
  best = FIRST(WITNESSES);
  for (i : 0 .. 2) { best = (IN(i, WITNESSES) && LOG_END(i) > LOG_END(best) -> i : best) }
  winner = best;
  for (i : 0 .. 2) { winner = (IN(i, MAY_WIN) && CONTAINS(i, best) && LOG_END(i) > LOG_END(winner) -> i : winner) }
#ifdef ONE_IN_SYNC
  /* The election is not confirmed, so the replicas that are down set such records aside. */
  for (i : 0 .. 1) { committed[i] = (IS_CONFIRMED || ANY_RUNNING_HAS(i) -> committed[i] : 0) }
#endif
  change_partition(isr, 7, ONLY(winner))
}

#ifdef WITHOUT_ELIGIBLE_SUCCESSOR
#define MAY_SUCCEED true
#else
#define MAY_SUCCEED (IN(me, isr) || (isr == ONLY(0) && IN(me, elr)))
#endif

active [3] proctype node() {
  byte me = _pid;
#ifdef FIGURE_8
  /* Node 2 led epoch 2, and nobody has copied its record. Node 0 leads epoch 3, and has not committed its own yet. */
  d_step { ME.log[0] = (me == 2 -> 2 : 1); ME.end = 1; ME.epoch_start = (me == 0); is_damaged = (FIRST_MIN_ISR == 1); prepared++ }
  prepared == 3;
#endif
#ifdef WRONG_EPOCH
  /* Node 2 led epoch 1, and nobody has copied its records. It is the one faulty node. */
  d_step { ME.log[0] = (me == 2); ME.log[1] = (me == 2); ME.end = 2 * (me == 2); is_damaged = true; prepared++ }
  prepared == 3;
#endif
end:
  do
  /* cluster/failover/metadata_follower.py: the roles first, and then the settings. */
  :: d_step { ME.version != version ->
#ifdef WITHOUT_ROLES_FIRST
       ME.min_isr = min_isr; advance_high_watermark();
#endif
       if
       :: ME.epoch != epoch -> forget_followers(); ME.epoch_start = (leader == me -> ME.end : 0)
       :: else
       fi;
       ME.leader = leader; ME.epoch = epoch; ME.version = version; ME.proposed = 0;
       ME.isr = (leader == me -> isr : FIRST_ISR); ME.min_isr = min_isr;
       advance_high_watermark() }

  /* The leader. */
  :: d_step { ME.leader == me && ME.end < 2 && SIZE(ME.isr) >= ME.min_isr ->
       ME.log[ME.end] = ME.epoch; ME.end++; advance_high_watermark() }
  :: d_step { MAY_PROPOSE((me + 1) % 3) -> propose((me + 1) % 3) }
  :: d_step { MAY_PROPOSE((me + 2) % 3) -> propose((me + 2) % 3) }

  /* A follower truncates and copies. The leader receives its acknowledgement. */
  :: d_step { FOLLOWS && !IS_PREFIX -> ME.end--; ME.log[ME.end] = 0 }
  :: d_step { FOLLOWS && IS_PREFIX && ME.end < MY_LEADER.end -> ME.log[ME.end] = MY_LEADER.log[ME.end]; ME.end++ }
  :: d_step { FOLLOWS && IS_PREFIX && (MY_LEADER.acked[me] < ME.end || IN(me, MY_LEADER.outdated)) ->
       MY_LEADER.acked[me] = ME.end; MY_LEADER.outdated = MY_LEADER.outdated & ~ONLY(me);
       me = ME.leader; advance_high_watermark(); me = _pid }

  /* The controller accepts a proposal. */
  :: d_step { MAY_CHANGE && ME.proposed && ME.version == version && !(ME.proposed & fenced) ->
       change_partition(ME.proposed, 7, 0) }

#if !defined(CUT_LEADER) && !defined(POWER_CUT)
  /* A broker is fenced, alone or in one entry with the rest of the ISR. */
  :: d_step { MAY_CHANGE && IN(me, isr) -> fenced = fenced | ONLY(me); change_partition(isr & ~fenced, 7, 0) }
  :: d_step { MAY_CHANGE && me == leader -> fenced = fenced | isr; change_partition(0, 7, 0) }
  :: d_step { IN(me, fenced) && (leader != NONE || !IN(me, elr) || IN(me, restarted)) -> fenced = fenced & ~ONLY(me) }
  :: d_step { MAY_CHANGE && leader == NONE && IN(me, elr & fenced) ->
       fenced = fenced & ~ONLY(me); change_partition(isr, 7, 0) }
#endif

#ifdef RESTARTS
  /* A new process registers. Leaders cannot propose it for the progress of the old one (KIP-903). */
  :: d_step { IN(me, fenced) && !IN(me, isr) -> restart() }
  :: d_step { IN(me, fenced) && !IN(me, isr) && !is_damaged && ME.end ->
       is_damaged = true; ME.end--; ME.log[ME.end] = 0; restart();
#if defined(KNOWN_LOSS) && !defined(WITHOUT_LOSS_REPORT)
       elr = elr & ~ONLY(me); restarted = restarted & elr
#endif
     }
  /* The previous process has stopped cleanly, and the log ends where it did. */
#ifdef WITHOUT_PROCESS_CHECK
  :: d_step { IN(me, fenced & elr) -> restart(); stopped_cleanly = stopped_cleanly | ONLY(me) }
#else
  :: d_step { IN(me, fenced & elr & ~restarted) -> restart(); stopped_cleanly = stopped_cleanly | ONLY(me) }
#endif
#endif

#if defined(RESTARTS) || defined(POWER_CUT)
  :: d_step { MAY_CHANGE && me == 0 && MAY_COMPARE -> compare_logs() }
#endif

#ifdef POWER_CUT
  :: me == 2 -> is_off = true; break
  /* kraft/metadata/soft_state/broker_deaths.py */
#ifdef WITHOUT_JOINT_FENCING
  :: d_step { is_off && IN(me, isr) && !IN(me, prepared) ->
       prepared = prepared | ONLY(me); fenced = fenced | ONLY(me); change_partition(isr & ~fenced, 7, 0) }
  :: d_step { is_off && prepared == 3 -> prepared = 7; fenced = 7; change_partition(0, 7, 0) }
#else
  :: d_step { is_off && !prepared -> prepared = 7; fenced = 7; change_partition(0, 7, 0) }
#endif
  :: d_step { prepared == 7 && me != 2 && IN(me, fenced) -> restart(); fenced = fenced & ~ONLY(me) }
  /* Progress: when nothing more can happen, the two others are in sync. */
  :: timeout -> assert(isr == 3); break
#endif

#ifdef LOWER_MIN
  :: d_step { MAY_CHANGE && me == 0 && min_isr == 2 -> min_isr = 1; change_partition(isr, 7, 0) }
#endif

#ifdef CUT_LEADER
  :: d_step { me == 0 && !is_cut -> is_cut = true }
#ifndef WITHOUT_HANDOVER
  /* kraft/metadata/elections.py: an in-sync or eligible replica that reaches enough others takes over. */
  :: d_step { is_cut && leader == 0 && me != 0 && MAY_SUCCEED -> change_partition(isr, ONLY(me), 0) }
#endif
  /* Progress: when nothing more can happen, both records are committed. */
  :: timeout -> assert(committed[0] && committed[1]); break
#endif
  od
}
