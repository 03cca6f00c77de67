/* A model of one partition with three replicas and two records, for the model checker spin.

   Replicas learn the controller's decisions late. Leases are left out, so a deposed leader may go on for any time.
   Choose one scenario:

     OUTAGE       nodes are fenced and restart. One of them loses its last record, and does not know.
     KNOWN_LOSS   the same with min.insync.replicas=1, and the node knows of its loss.
     LOWER_MIN    nodes are fenced, and an operator lowers min.insync.replicas.
     CUT_LEADER   the first leader loses its links to both followers, but still reaches the controller.

   CHANGES limits the number of metadata changes, and FIRST_ISR is the ISR at the start, as a bit mask.
   Each WITHOUT_... takes one rule out. test_spin.py shows that spin then finds a violation. */

#define NONE 3
#define IN(node, set) (((set) >> (node)) & 1)
#define ONLY(node) (1 << (node))
#define SIZE(set) (IN(0, set) + IN(1, set) + IN(2, set))
#define FIRST(set) (IN(0, set) -> 0 : (IN(1, set) -> 1 : (IN(2, set) -> 2 : NONE)))

#ifdef KNOWN_LOSS
#define FIRST_MIN_ISR 1
#else
#define FIRST_MIN_ISR 2
#endif
#if defined(OUTAGE) || defined(KNOWN_LOSS)
#define RESTARTS
#endif
#ifndef CHANGES
#define CHANGES 3
#endif
#ifndef FIRST_ISR
#ifdef CUT_LEADER
#define FIRST_ISR 7
#else
#define FIRST_ISR 3
#endif
#endif
#ifdef CUT_LEADER
#define MAY_CHANGE true
#else
#define MAY_CHANGE (version < CHANGES)
#endif

/* A replica, with the metadata that it has applied. A record is the leader epoch in which it was written.
   outdated: the followers whose acknowledgement is from an earlier process. */
typedef Replica {
  byte leader, version, proposed, silent, outdated, epoch_start, high_watermark, end, log[2], acked[3];
  byte epoch = 1;
  byte isr = FIRST_ISR;
  byte min_isr = FIRST_MIN_ISR
}
Replica replicas[3];

/* The controller. Sets of nodes are bit masks. restarted: the ELR members that have restarted since they were in sync. */
byte leader, version, elr, fenced, restarted;
byte epoch = 1, isr = FIRST_ISR, min_isr = FIRST_MIN_ISR;

/* The world. */
byte committed[2];
bit is_damaged, is_cut;
hidden byte i, lowest, members, candidates;

#define ME replicas[me]
#define MY_LEADER replicas[ME.leader]
#define REACHES(a, b) (!is_cut || (a != 0 && b != 0))
#define FOLLOWS (ME.leader != NONE && ME.leader != me && REACHES(me, ME.leader) && MY_LEADER.leader == ME.leader && MY_LEADER.epoch == ME.epoch)
#define IS_PREFIX (ME.end == 0 || ME.log[ME.end - 1] == MY_LEADER.log[ME.end - 1])
#define LOG_END(node) (replicas[node].end == 0 -> 0 : 4 * replicas[node].log[replicas[node].end - 1] + replicas[node].end)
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
     candidates = (SIZE(elr) == 1 -> elr : (elr & ~restarted) | compared);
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
#else
#define MAY_LEAVE(follower) true
#endif
#define MAY_JOIN(follower) (ME.acked[follower] >= ME.high_watermark && ME.acked[follower] >= ME.epoch_start && !IS_SILENT(follower) && !IN(follower, ME.outdated))
#define MAY_PROPOSE(follower) (ME.leader == me && !ME.proposed && (IN(follower, ME.isr) -> MAY_LEAVE(follower) : MAY_JOIN(follower)))

inline propose(follower) {
  ME.proposed = ME.isr ^ ONLY(follower);
#ifdef CUT_LEADER
  ME.silent = ME.silent | (ME.isr & ONLY(follower))
#endif
}

inline restart() {
  restarted = restarted | (elr & ONLY(me));
  forget_followers();
  ME.leader = NONE; ME.epoch = 0; ME.version = 0; ME.proposed = 0; ME.isr = FIRST_ISR; ME.epoch_start = 0; ME.high_watermark = 0;
  for (i : 0 .. 2) {
    replicas[i].outdated = replicas[i].outdated | (replicas[i].acked[me] -> ONLY(me) : 0);
    replicas[i].proposed = (IN(me, replicas[i].proposed & ~replicas[i].isr) -> 0 : replicas[i].proposed)
  }
  skip
}

#define IS_CANDIDATE(node) IN(node, elr & ~fenced)
#define WINS_AGAINST(other) (leader == NONE && IS_CANDIDATE(me) && IS_CANDIDATE(other) && LOG_END(me) >= LOG_END(other))
#ifdef WITHOUT_ELIGIBLE_SUCCESSOR
#define MAY_SUCCEED true
#else
#define MAY_SUCCEED (IN(me, isr) || (isr == ONLY(0) && IN(me, elr)))
#endif

active [3] proctype node() {
  byte me = _pid;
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

#ifndef CUT_LEADER
  :: d_step { MAY_CHANGE && IN(me, isr) -> fenced = fenced | ONLY(me); change_partition(isr & ~fenced, 7, 0) }
  :: d_step { IN(me, fenced) && (leader != NONE || !IN(me, elr) || (IN(me, restarted) && SIZE(elr) > 1)) ->
       fenced = fenced & ~ONLY(me) }
  :: d_step { MAY_CHANGE && leader == NONE && IN(me, elr) && (IN(me, fenced) || SIZE(elr) == 1) ->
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
  /* kraft/metadata/log_comparison.py: this replica's log is at least as good as that of another eligible one. */
  :: d_step { MAY_CHANGE && WINS_AGAINST((me + 1) % 3) -> change_partition(isr, 7, ONLY(me)) }
  :: d_step { MAY_CHANGE && WINS_AGAINST((me + 2) % 3) -> change_partition(isr, 7, ONLY(me)) }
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
