package adapter

import "github.com/hashicorp/raft"

// Steps that planted.go replaces with faulty ones. Nothing else assigns them.
var (
	awaitOwnWrite = (*ownWrite).wait
	durableIndex  = (*ownWrite).durable
	deliverAppend = (*Instance).deliver
	transportOf   = func(t *transport) raft.Transport { return t }
)
