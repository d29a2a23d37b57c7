package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// sideBySide calls measure with a single-node swarm each of Skep, Docker Engine and, with -against, the other version.
// more names further engines. Those and Docker Engine run only if -engines has Docker Engine.
func (b *bench) sideBySide(ctx context.Context, measure func(engines []*engine) error, more ...string) (err error) {
	var engines []*engine
	defer func() {
		for _, e := range engines {
			err = errors.Join(err, e.stop())
		}
	}()
	names := b.versions()
	if slices.Contains(b.engines, dockerEngine) {
		names = slices.Concat(names, []string{dockerEngine}, more)
	}
	for _, name := range names {
		e, err := b.startEngine(ctx, name)
		if err != nil {
			return err
		}
		engines = append(engines, e)
	}
	return measure(engines)
}

// versions returns the names of Skep and, with -against, of the other version.
func (b *bench) versions() []string {
	if b.against == "" {
		return []string{skepEngine}
	}
	return []string{skepEngine, otherVersion}
}

// programs returns the directory with the programs of a version.
func (b *bench) programs(version string) string {
	if version == otherVersion {
		return b.against
	}
	return b.bin
}

// direction says which figures are better.
type direction bool

const moreIsBetter, lessIsBetter direction = true, false

// compare adds the ratios of Skep's figures to those that Docker Engine and the other version have in the same rounds.
// A ratio is above 1 if Skep is better. wanted is the target for the ratio to Docker Engine.
func (b *bench) compare(name, wanted, unit string, figures map[string][]float64, better direction) {
	for _, rival := range []string{dockerEngine, otherVersion} {
		own, other := figures[skepEngine], figures[rival]
		if other == nil {
			continue
		}
		r := row{Name: name, Value: ratio(other, own), Unit: "x", Wanted: wanted}
		if better == moreIsBetter {
			r.Value = ratio(own, other)
		}
		if rival == otherVersion {
			r.Name, r.Wanted = "to the other version, "+name, ">= 1"
		}
		r.Detail = fmt.Sprintf("Skep %s %s, %s %s %s; medians of %d", number(quantile(own, 0.5)), unit,
			displayName(rival), number(quantile(other, 0.5)), unit, len(own))
		b.add(r)
	}
}
