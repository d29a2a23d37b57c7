package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// floorPeriod is how long each floor of raft's latency is measured.
const floorPeriod = 5 * time.Second

// addLatency adds the ratio of raft's write latency under some load to that of an idle swarm.
func (b *bench) addLatency(name string, writes, idle []float64, wanted string) {
	b.add(row{
		name + ", raft write to idle", quantile(writes, 0.5) / quantile(idle, 0.5), "x",
		fmt.Sprintf("medians %.1f and %.1f ms, p99 %.0f and %.0f ms", quantile(writes, 0.5), quantile(idle, 0.5), quantile(writes, 0.99),
			quantile(idle, 0.99)), wanted,
	})
}

// latencyFloors measures raft's write latency while other programs use what a copy needs: the leader's link, or the CPUs.
func (b *bench) latencyFloors(ctx context.Context, c *cluster, leader devNode, idle []float64) error {
	for name, load := range map[string]func() error{
		"a plain TCP stream from the leader": func() error { return plainStream(ctx, leader, c.nodes[len(c.nodes)-1]) },
		"a busy process for each receiver":   func() error { return busyProcesses(ctx, receivers) },
	} {
		writes, err := writesDuring(ctx, leader.client, load)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		b.addLatency(name, writes, idle, "")
	}
	return nil
}

// plainStream sends zeros from the network namespace of one node to that of another.
func plainStream(ctx context.Context, from, to devNode) error {
	in := func(n devNode, f func() error) error {
		ns, err := netns.GetFromName(n.NetNS)
		if err != nil {
			return err
		}
		defer ns.Close()
		return inNS(ns, f)
	}
	var l net.Listener
	if err := in(to, func() (err error) { l, err = new(net.ListenConfig).Listen(ctx, "tcp", to.Addr+":0"); return err }); err != nil {
		return err
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			_, _ = io.Copy(io.Discard, conn) // until the sender closes it
			_ = conn.Close()
		}
	}()
	var conn net.Conn
	if err := in(from, func() (err error) { conn, err = new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String()); return err }); err != nil {
		return err
	}
	defer conn.Close()
	for zeros, end := make([]byte, 64<<10), time.Now().Add(floorPeriod); time.Now().Before(end); {
		if _, err := conn.Write(zeros); err != nil {
			return err
		}
	}
	return nil
}

// busyProcesses runs processes that only compute.
func busyProcesses(ctx context.Context, n int) error {
	var errs []error
	for range n {
		cmd := exec.CommandContext(ctx, "setsid", "sh", "-c", "while :; do :; done")
		if err := cmd.Start(); err != nil {
			errs = append(errs, err)
			continue
		}
		defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }() // it ends by that signal
	}
	return errors.Join(append(errs, backoff.Sleep(ctx, floorPeriod))...)
}
