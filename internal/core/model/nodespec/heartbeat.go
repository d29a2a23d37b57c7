package nodespec

import "time"

// DefaultHeartbeat is the default heartbeat period. A worker is considered down after three missed heartbeats.
const DefaultHeartbeat = 2 * time.Second
