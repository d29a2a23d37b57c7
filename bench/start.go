package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// start measures the time from `service create --replicas 60` to 60 running tasks, and
// from `service rm` to no container left, on Skep and all others that -engines names, alternately.
func (b *bench) start(ctx context.Context) error {
	names := b.engines
	if b.against != "" {
		names = append(slices.Clone(names), otherVersion)
	}
	all := map[string]contestant{}
	defer func() {
		for name, c := range all {
			if err := c.stop(); err != nil {
				fmt.Printf("stop %s: %v\n", name, err)
			}
		}
	}()
	for _, name := range names {
		c, err := b.contest(ctx, name)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		all[name] = c
	}
	up, down, cost := map[string][]float64{}, map[string][]float64{}, map[string][]float64{}
	for pair := range b.pairs + 1 {
		for _, name := range names {
			c, run := all[name], fmt.Sprint("bench", pair)
			if err := settle(ctx); err != nil {
				return err
			}
			before, err := c.cpu()
			if err != nil {
				return err
			}
			begin := time.Now()
			if err := c.up(ctx, run); err != nil {
				return fmt.Errorf("%s, round %d: start: %w", name, pair, err)
			}
			took := time.Since(begin)
			after, err := c.cpu()
			if err != nil {
				return err
			}
			running := time.Now()
			if err := c.down(ctx, run); err != nil {
				return fmt.Errorf("%s, round %d: remove: %w", name, pair, err)
			}
			if pair == 0 { // warms up
				continue
			}
			up[name] = append(up[name], took.Seconds())
			cost[name] = append(cost[name], 1000*spent(before, after).Seconds()/replicas)
			down[name] = append(down[name], time.Since(running).Seconds())
		}
	}
	for _, name := range names {
		b.add(row{"start of 60, " + displayName(name), replicas / quantile(up[name], 0.5), "/s", spread(up[name]) + " s", ""})
		if median := quantile(cost[name], 0.5); median > 0 {
			b.add(row{"CPU time of a start, " + displayName(name), median, "ms", "without the container's program; " + spread(cost[name]), ""})
		}
		b.add(row{"removal of 60, " + displayName(name), replicas / quantile(down[name], 0.5), "/s", spread(down[name]) + " s", ""})
	}
	wanted := map[string][2]string{
		dockerEngine: {">= 6.5", ">= 6"}, onlyContainerd: {">= 0.7", ""}, onlyRuntime: {">= 0.55", ""}, otherVersion: {">= 1", ">= 1"},
		skepUserNS: {"<= 1.1", ""},
	}
	for _, name := range names {
		if name == skepEngine || up[skepEngine] == nil {
			continue
		}
		b.add(row{"start, rate to " + displayName(name), ratio(up[name], up[skepEngine]), "x", "median of the rounds' ratios", wanted[name][0]})
		b.add(row{
			"removal, rate to " + displayName(name), ratio(down[name], down[skepEngine]), "x", "median of the rounds' ratios", wanted[name][1],
		})
		if name != onlyRuntime && name != dockerEngine && up[onlyRuntime] != nil {
			b.add(row{"start, " + displayName(name) + " to the OCI runtime alone", ratio(up[onlyRuntime], up[name]), "x", "", ""})
		}
	}
	return nil
}

// displayName returns the display name of a contestant.
func displayName(name string) string {
	switch name {
	case skepEngine:
		return "Skep"
	case skepUserNS:
		return "Skep with user namespaces"
	case skepInMemory:
		return "Skep with its data root in memory"
	case dockerEngine:
		return "Docker Engine 29"
	case onlyContainerd:
		return "containerd's own client"
	case onlyRuntime:
		return "the OCI runtime alone"
	}
	return "the other version"
}

// ratio returns the median ratio of a to b over their rounds.
func ratio(a, b []float64) float64 {
	all := make([]float64, len(a))
	for i := range a {
		all[i] = a[i] / b[i]
	}
	return quantile(all, 0.5)
}
