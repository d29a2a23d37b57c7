package replica

import (
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file finds out which versions the other members run. The labels of their nodes are stale after a restart.

// keyLevel is the metadata key in which a member states its feature level.
const keyLevel = "skep-level"

// pollEvery is how often PollVoters looks for answers.
const pollEvery = 10 * time.Millisecond

// contact is the last message that a peer has sent.
type contact struct {
	level feature.Level
	at    time.Time
}

// introduce adds this member's address and level to a call.
func (r *Replica) introduce(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, keyAddr, r.cfg.Addr, keyLevel, strconv.FormatUint(uint64(r.cfg.Level), 10))
}

// levelOf returns the level that a caller states, or feature.LevelBase if it states none.
func levelOf(ctx context.Context) feature.Level {
	for _, value := range metadata.ValueFromIncomingContext(ctx, keyLevel) {
		if n, err := strconv.ParseUint(value, 10, 32); err == nil {
			return feature.Level(n)
		}
	}
	return feature.LevelBase
}

// A Voter is a voting member, with the result of a poll.
type Voter struct {
	RaftID uint64
	NodeID string
	// Level is the feature level that it has stated, or zero if it has not answered.
	Level feature.Level
}

// PollVoters returns all voters, including this one, once they have answered a heartbeat or an election timeout has
// passed. It is for the leader.
func (r *Replica) PollVoters(ctx context.Context) ([]Voter, error) {
	began := time.Now()
	for {
		voters := r.votersSince(began)
		allAnswered := !slices.ContainsFunc(voters, func(v Voter) bool { return v.Level == 0 })
		if allAnswered || time.Since(began) >= electionTick*r.Tick() {
			return voters, nil
		}
		if err := backoff.Sleep(ctx, pollEvery); err != nil {
			return nil, err
		}
	}
}

// votersSince returns the voters with the levels that they have stated since a time.
func (r *Replica) votersSince(since time.Time) []Voter {
	ros := r.members.Load()
	var voters []Voter
	for _, id := range ros.voters {
		v := Voter{RaftID: id, NodeID: ros.members[id].GetNodeId()}
		if id == ros.self {
			v.Level = r.cfg.Level
		} else if p := r.peers.get(id); p != nil {
			if last := p.heard.Load(); last != nil && !last.at.Before(since) {
				v.Level = last.level
			}
		}
		voters = append(voters, v)
	}
	return voters
}
