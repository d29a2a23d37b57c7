package autoscale

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// maxBound is the highest upper bound of a Policy.
const maxBound = 100_000

// Policy is the value of workload.ScaleLabel.
type Policy struct {
	Min, Max uint64
	// CPUs and Requests are the targets for one task: CPU use, and requests in flight at the routers. Zero means none.
	CPUs, Requests float64
}

// Parse reads a value such as "2..10, cpus=0.5, requests=20". An error names the label and the part that is wrong.
func Parse(value string) (Policy, error) {
	var p Policy
	parts := strings.Split(value, ",")
	err := p.readBounds(strings.TrimSpace(parts[0]))
	for _, part := range parts[1:] {
		if err == nil {
			err = p.readTarget(strings.TrimSpace(part))
		}
	}
	if err == nil && p.CPUs == 0 && p.Requests == 0 && p.Max > max(p.Min, 1) {
		err = errors.New("it has no target: add one for each task, such as cpus=0.5 or requests=20")
	}
	if err != nil {
		return Policy{}, fmt.Errorf("label %s=%s: %w", workload.ScaleLabel, value, err)
	}
	return p, nil
}

func (p *Policy) readBounds(text string) error {
	low, high, _ := strings.Cut(text, "..")
	var errLow, errHigh error
	p.Min, errLow = strconv.ParseUint(strings.TrimSpace(low), 10, 64)
	p.Max, errHigh = strconv.ParseUint(strings.TrimSpace(high), 10, 64)
	switch {
	case errLow != nil || errHigh != nil:
		return fmt.Errorf("%q is not a range of replicas: begin with MIN..MAX, such as 2..10", text)
	case p.Min > p.Max:
		return fmt.Errorf("the minimum %d is above the maximum %d", p.Min, p.Max)
	case p.Max > maxBound:
		return fmt.Errorf("the maximum %d is above %d", p.Max, maxBound)
	}
	return nil
}

func (p *Policy) readTarget(text string) error {
	name, value, _ := strings.Cut(text, "=")
	var target *float64
	switch name = strings.TrimSpace(name); name {
	case "cpus":
		target = &p.CPUs
	case "requests":
		target = &p.Requests
	default:
		return fmt.Errorf("%q is not a target: use cpus=NUMBER or requests=NUMBER", text)
	}
	if *target != 0 {
		return fmt.Errorf("the target %s is given twice", name)
	}
	n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
	if valid := err == nil && n >= 0.001 && n <= 1e6; !valid {
		return fmt.Errorf("%q needs a number from 0.001 to 1000000, without unit or percent sign", text)
	}
	*target = n
	return nil
}

// Of returns the policy of a service, and whether it has one. Only a replicated service with a valid label does.
func Of(spec *api.ServiceSpec) (Policy, bool) {
	value, ok := spec.GetAnnotations().GetLabels()[workload.ScaleLabel]
	if !ok || spec.GetReplicated() == nil {
		return Policy{}, false
	}
	p, err := Parse(value)
	return p, err == nil
}

// OnDemand reports whether the service is scaled to zero while it has no requests.
func (p Policy) OnDemand() bool { return p.Min == 0 && p.Max > 0 }

// NeedsCPU reports whether decisions depend on the CPU use of the tasks.
func (p Policy) NeedsCPU() bool { return p.Min < p.Max && p.CPUs > 0 }

// NeedsRouter reports whether decisions depend on the statistics of the routers.
func (p Policy) NeedsRouter() bool { return p.Min < p.Max && p.Requests > 0 || p.OnDemand() }

func (p Policy) clamp(n uint64) uint64 { return min(max(n, p.Min), p.Max) }
