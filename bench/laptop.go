package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/sim/slowlink"
)

// laptop is a network namespace that reaches some addresses of a swarm over a slow link.
type laptop struct {
	*slowlink.Link

	netNS     string
	env       []string
	listeners []net.Listener
}

// newLaptop connects a namespace to the first manager of a swarm, as an admin whose file is in dir.
func newLaptop(ctx context.Context, d *dev, netNS, dir string) (*laptop, error) {
	file, manager := filepath.Join(dir, d.name+".dockercontext"), d.nodes[0]
	l := &laptop{
		Link: &slowlink.Link{RTT: 100 * time.Millisecond, BitsPerSecond: 20e6}, netNS: netNS,
		env: []string{"SKEP_HOST=" + file, "NO_PROXY=*"},
	}
	if err := execute(ctx, d.skep, "-H", "unix://"+manager.Socket, "user", "add", "laptop", "--role", "admin", "-o", file); err != nil {
		return nil, err
	}
	return l, l.reach(ctx, manager.Addr+":2376", manager.NetNS, "tcp", manager.Addr+":2376")
}

// reach makes the laptop's connections to addr lead over the link, to a target in another namespace.
func (l *laptop) reach(ctx context.Context, addr, netNS, network, target string) error {
	host, _, _ := net.SplitHostPort(addr)
	if err := execute(ctx, "ip", "-n", l.netNS, "addr", "add", host+"/32", "dev", "lo"); err != nil {
		return err
	}
	return inNamedNS(l.netNS, func() error {
		listener, err := net.Listen("tcp", addr)
		if err != nil {
			return err
		}
		l.listeners = append(l.listeners, listener)
		go l.Serve(listener, func() (conn net.Conn, err error) {
			err = inNamedNS(netNS, func() (err error) { conn, err = net.Dial(network, target); return err })
			return conn, err
		})
		return nil
	})
}

func (l *laptop) close() (err error) {
	for _, listener := range l.listeners {
		err = errors.Join(err, listener.Close())
	}
	return err
}

// run runs a command on the laptop.
func (l *laptop) run(ctx context.Context, dir string, command ...string) error {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + l.netNS}, command...)...)
	cmd.Dir, cmd.Env = dir, slices.Concat(os.Environ(), l.env)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, out)
	}
	return nil
}

func inNamedNS(name string, f func() error) error {
	ns, err := netns.GetFromName(name)
	if err != nil {
		return err
	}
	defer ns.Close()
	return inNS(ns, f)
}
