package autoscale

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// Notes explains the decision, for `skep explain`.
func (p *Plan) Notes() []string {
	replicas := "replicas"
	if p.present == 1 {
		replicas = "replica"
	}
	text := fmt.Sprintf("autoscaling: %d %s within %d..%d", p.present, replicas, p.policy.Min, p.policy.Max)
	if p.policy.CPUs > 0 {
		text += fmt.Sprintf("; they use %s CPUs, the target is %g each", rounded(p.load.cpus), p.policy.CPUs)
	}
	if p.policy.Requests > 0 {
		text += fmt.Sprintf("; %s requests are in flight, the target is %g each", rounded(p.load.requests), p.policy.Requests)
	}
	list := []string{text}
	if next := p.next(); next != "" {
		list = append(list, "autoscaling: "+next)
	}
	if missing := p.tasks.ready - p.tasks.warm; p.policy.NeedsCPU() && missing > 0 {
		list = append(list, fmt.Sprintf("autoscaling: %d of %d tasks are new or not measured, and cause no change", missing, p.tasks.ready))
	}
	if p.policy.NeedsRouter() && p.silent > 0 {
		list = append(list, fmt.Sprintf("autoscaling: it does not shrink, because routers are not measured: %d", p.silent))
	}
	return list
}

// next describes what happens to the number of replicas.
func (p *Plan) next() string {
	switch {
	case p.obstacle != "":
		return fmt.Sprintf("the load needs %d, but %s", p.Wanted, p.obstacle)
	case p.Wanted > p.Replicas:
		return fmt.Sprintf("the load needs %d; it grows in steps, one every %s", p.Wanted, stepEvery)
	case p.Replicas != p.present:
		return fmt.Sprintf("scaling to %d", p.Replicas)
	case p.Wanted < p.present:
		return fmt.Sprintf("the load needs %d; unless it rises, the service shrinks in %s", p.Wanted, p.untilShrinking().Round(time.Second))
	case p.capped:
		return "the load needs more than the maximum"
	}
	return ""
}

// untilShrinking returns the time until the last wish for the present count has expired.
func (p *Plan) untilShrinking() time.Duration {
	var last time.Time
	for _, w := range p.Memory.wishes {
		if w.replicas >= p.present {
			last = w.at
		}
	}
	return last.Add(Hold).Sub(p.Memory.at)
}

// Blind describes a measure that has had no figures for too long, and returns for how long. text is empty if there is
// none.
func (p *Plan) Blind() (text string, lasted time.Duration) {
	lasted = p.Memory.at.Sub(p.Memory.blind)
	if p.Memory.blind.IsZero() || lasted < blindAfter {
		return "", 0
	}
	if p.blindToCPU() {
		return "no node reports the CPU use of its tasks: they must run on reachable nodes with Skep", lasted
	}
	return "no router reports its requests: HTTPS must be enabled, on reachable nodes with Skep", lasted
}

func rounded(n float64) string { return strconv.FormatFloat(math.Round(n*100)/100, 'f', -1, 64) }
