package raftnode

// Steps that planted_on.go replaces with faulty ones. Nothing else assigns them.
var (
	flushNewState      = StateMachine.Flush
	flushForTruncation = StateMachine.Flush
	applyRest          = (*logStore).applyRest
	learnVersions      = (*versions).learn
	answerClosed       = (*proposer).answerClosed
)
