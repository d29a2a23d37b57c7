package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// commandRow is the prefix of the rows that count round trips.
const commandRow = "round trips, "

// commands counts the round trips of commands from a laptop.
func (b *bench) commands(ctx context.Context) error {
	for _, version := range b.versions() {
		if err := b.commandsOf(ctx, version); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) commandsOf(ctx context.Context, version string) (err error) {
	d, err := b.newDev(ctx, version, 1, 1)
	if err != nil {
		return err
	}
	netNS := "skep-" + d.name + "-laptop"
	defer func() {
		err = errors.Join(err, execute(context.WithoutCancel(ctx), "ip", "netns", "del", netNS), d.down())
	}()
	if err := cmp.Or(execute(ctx, "ip", "netns", "add", netNS), execute(ctx, "ip", "-n", netNS, "link", "set", "lo", "up")); err != nil {
		return err
	}
	l, err := newLaptop(ctx, d, netNS, b.work)
	if err != nil {
		return err
	}
	defer l.close()
	l.env = append(l.env, "IMAGE="+testimage.V1, "COMPOSE_FILE=e2e/cli/testdata/ten.yaml")
	if err := l.run(ctx, ".", d.skep, "deploy", "--wait"); err != nil {
		return err
	}
	for _, c := range []struct {
		command string
		aim     int
	}{
		{"deploy --wait", 8},
		{"deploy --plan", 5},
		{"exec ten_web true", 6},
		{"ps ten", 3},
		{"history ten", 3},
		{"volume ls", 3},
		{"ls", 3},
		{"status", 3},
		{"logs --tail 10 ten", 3},
	} {
		r, err := l.countRoundTrips(ctx, append([]string{d.skep}, strings.Fields(c.command)...))
		if err != nil {
			return err
		}
		r.Name, r.Wanted = commandRow+c.command, fmt.Sprint("<= ", c.aim)
		if version == otherVersion {
			r.Name = "the other version, " + r.Name
		}
		b.add(r)
	}
	return nil
}

// countRoundTrips returns the median of three runs.
func (l *laptop) countRoundTrips(ctx context.Context, command []string) (r row, err error) {
	var trips, connections, took []float64
	for range 3 {
		usage := l.Measure(func() {
			begin := time.Now()
			err = l.run(ctx, ".", command...)
			took = append(took, time.Since(begin).Seconds())
		})
		if err != nil {
			return r, err
		}
		const tlsHandshake = 1
		trips, connections = append(trips, float64(usage.RoundTrips-tlsHandshake)), append(connections, float64(usage.Connections))
	}
	return row{
		Value: quantile(trips, 0.5), Unit: "round trips",
		Detail: fmt.Sprintf("connections: %.0f; seconds: %s", quantile(connections, 0.5), spread(took)),
	}, nil
}
