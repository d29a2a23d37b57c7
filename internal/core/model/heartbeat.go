package model

import "time"

// DefaultHeartbeat is the default heartbeat period. A worker is considered down after three missed heartbeats.
const DefaultHeartbeat = 2 * time.Second

// LeaseLabel is the engine label that is "true" if the node stops its fenced tasks when their lease expires, even if
// its daemon is no longer running.
const LeaseLabel = "skep.lease"

// StayLabel is the service label that, if "true", pins the successive tasks of each slot to the node that has their
// local data.
const StayLabel = "skep.stay"

// FenceLabel is the service label that, if "true", guarantees that a slot never has two running tasks: a replacement
// waits for as long as its predecessor might still be running.
const FenceLabel = "skep.fence"
