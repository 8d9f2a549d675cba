package main

// Mistakes are the values of -mistake. Each changes one decision, at the call of `decide` with its name.
var Mistakes = [][2]string{
	{"promise_not_saved", "a restart takes the promise from the highest accepted ballot"},
	{"ballot_not_saved", "a restart forgets under which ballots the values were accepted"},
	{"first_value", "a new leader takes the first value that is reported for a slot"},
	{"last_value", "a new leader takes the last value that is reported for a slot"},
	{"accept_lower", "an acceptor takes values under a ballot below its promise"},
	{"accept_no_promise", "accepting under a higher ballot does not raise the promise"},
	{"stale_promise", "a promise for an earlier ballot is counted"},
	{"commit_any", "a follower applies whatever it has in a slot that the leader calls chosen"},
	{"leader_reads", "a leader answers reads from its own state"},
	{"reply_by_slot", "a write is acknowledged when any value is chosen in its slot"},
}
