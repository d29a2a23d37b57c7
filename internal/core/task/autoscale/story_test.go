package autoscale_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs the scripts in testdata. Their commands are:
//
//	service REPLICAS LABEL   starts over with a service
//	set NAME NUMBER          sets cpus, requests, pending, unmeasured or silent; see world
//	update STATE             sets the update status
//	leader                   replaces the leader
//	freeze DURATION          lets time pass without samples
//	run DURATION             prints each change of the replicas, and then the explanation
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		t.Helper()
		var w *world
		return func(line int, words []string) (out []string) {
			last := words[len(words)-1]
			number, _ := strconv.ParseFloat(last, 64)
			duration, _ := time.ParseDuration(last)
			switch words[0] {
			case "service":
				replicas, _ := strconv.ParseUint(words[1], 10, 64)
				w = newWorld(strings.Join(words[2:], " "), replicas)
			case "set":
				if count := map[string]*int{"pending": &w.pending, "unmeasured": &w.unmeasured, "silent": &w.silent}[words[1]]; count != nil {
					*count = int(number)
				} else {
					*map[string]*float64{"cpus": &w.cpus, "requests": &w.requests}[words[1]] = number
				}
			case "update":
				w.service.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_UpdateState(api.UpdateStatus_UpdateState_value[last])}
			case "leader":
				w.newLeader()
			case "freeze":
				w.elapsed += duration
			case "run":
				return w.run(duration)
			default:
				t.Fatalf("line %d: unknown command", line)
			}
			return nil
		}
	})
}

func (w *world) run(d time.Duration) (out []string) {
	for start := w.elapsed; w.elapsed-start < d; {
		before := w.replicas()
		if w.step(); w.replicas() != before {
			out = append(out, fmt.Sprintf("after %s: %d -> %d", w.elapsed-start, before, w.replicas()))
		}
	}
	if text, _ := w.plan.Blind(); text != "" {
		out = append(out, "problem: "+text)
	}
	return append(out, w.plan.Notes()...)
}
