package nodespec

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// DistanceLabel is the cluster label that holds the round-trip time between managers that raft elections tolerate.
const DistanceLabel = "skep.raft.distance"

const (
	// DefaultTick is the time between raft's heartbeats among managers that are near each other.
	DefaultTick = 100 * time.Millisecond
	// MaxDistance keeps an election shorter than the time that nodes have to find a new leader.
	MaxDistance = 500 * time.Millisecond
)

// ParseDistance parses the value of DistanceLabel.
func ParseDistance(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d > MaxDistance {
		return 0, model.Errorf(model.Invalid, "the distance between managers (%s) must be a duration from 0 to %s, such as 150ms, not %q",
			DistanceLabel, MaxDistance, text)
	}
	return d, nil
}

// Distance returns the swarm's configured round-trip time between managers; zero by default.
func Distance(c *api.Cluster) time.Duration {
	text := c.GetSpec().GetAnnotations().GetLabels()[DistanceLabel]
	if text == "" {
		return 0
	}
	d, _ := ParseDistance(text) // a bad value is refused when it is set
	return d
}

// TickFor returns the time between raft's heartbeats for a distance. An election begins after 7 to 13 of them.
func TickFor(distance time.Duration) time.Duration { return max(DefaultTick, distance*3/2) }

// UnusedTicks returns a warning if a swarm has other raft ticks than Docker's defaults, and "" otherwise.
func UnusedTicks(c *api.Cluster) string {
	raft := c.GetSpec().GetRaft()
	election, heartbeat := raft.GetElectionTick(), raft.GetHeartbeatTick()
	if (election == 0 || election == 10) && heartbeat <= 1 {
		return ""
	}
	return fmt.Sprintf("the swarm's ElectionTick %d and HeartbeatTick %d have no effect: for distant managers, use `skep net distance`",
		election, heartbeat)
}
