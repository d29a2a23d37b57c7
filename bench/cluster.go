package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/moby/moby/client"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/platform/process"
)

// devSubnets contains the subnets of dev swarms.
const devSubnets = "10.0.0.0/8"

// cluster is a dev swarm whose network also has a registry, and may have Docker Engines.
type cluster struct {
	*dev

	registry string // host and port
	images   http.Handler
	sent     atomic.Int64 // bytes that the registry has sent
	undo     []func() error
}

func (b *bench) newCluster(ctx context.Context, managers, workers int) (_ *cluster, err error) {
	d, err := b.newDev(ctx, skepEngine, managers, workers, "--daemon-arg=--insecure-registry="+devSubnets)
	if err != nil {
		return nil, err
	}
	c := &cluster{dev: d, images: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.close())
		}
	}()
	c.registry = c.addr(250) + ":5000"
	if err := execute(ctx, "ip", "-n", c.bridge(), "addr", "add", c.addr(250)+"/24", "dev", "br0"); err != nil {
		return nil, err
	}
	ns, err := netns.GetFromName(c.bridge())
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	var l net.Listener
	if err := inNS(ns, func() (err error) { l, err = new(net.ListenConfig).Listen(ctx, "tcp", c.registry); return err }); err != nil {
		return nil, err
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.images.ServeHTTP(countedResponse{w, &c.sent}, r)
	})}
	go func() { _ = server.Serve(l) }() // until it is closed
	c.undo = append(c.undo, server.Close)
	return c, nil
}

func (c *cluster) close() (err error) {
	for _, undo := range c.undo {
		err = errors.Join(err, undo())
	}
	return errors.Join(err, c.down())
}

// bridge returns the namespace of the bridge, which has a port named after each node.
func (c *cluster) bridge() string { return "skep-" + c.name }

// addr returns an address of the cluster's subnet.
func (c *cluster) addr(host byte) string {
	a := netip.MustParseAddr(c.nodes[0].Addr).As4()
	a[3] = host
	return netip.AddrFrom4(a).String()
}

// limit limits what the registry sends, and what each node sends and receives.
func (c *cluster) limit(ctx context.Context, rate string) error {
	links := [][2]string{{c.bridge(), "br0"}}
	for _, n := range c.nodes {
		links = append(links, [2]string{c.bridge(), n.Name}, [2]string{n.NetNS, "eth0"})
	}
	for _, l := range links {
		if err := execute(ctx, "tc", "-n", l[0], "qdisc", "add", "dev", l[1], "root", "tbf", "rate", rate, "burst", "256kb", "latency",
			"20ms"); err != nil {
			return err
		}
	}
	return nil
}

// push stores an image in the registry, without passing the network, and returns its name.
func (c *cluster) push(ctx context.Context, repository string, img v1.Image) (string, error) {
	door := httptest.NewServer(c.images)
	defer door.Close()
	tag, err := name.NewTag(strings.TrimPrefix(door.URL, "http://") + "/" + repository)
	if err != nil {
		return "", err
	}
	return c.registry + "/" + repository, remote.Write(tag, img, remote.WithContext(ctx))
}

type countedResponse struct {
	http.ResponseWriter

	sent *atomic.Int64
}

func (w countedResponse) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.sent.Add(int64(n))
	return n, err
}

// addDockerSwarm starts a swarm of Docker Engines on the cluster's network. The first is its manager.
func (b *bench) addDockerSwarm(ctx context.Context, c *cluster, size int) ([]devNode, error) {
	var nodes []devNode
	for i := range size {
		n, err := b.addDocker(ctx, c, i)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
		if i == 0 {
			if _, err := n.client.SwarmInit(ctx, client.SwarmInitOptions{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: n.Addr}); err != nil {
				return nil, err
			}
			continue
		}
		s, err := nodes[0].client.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err != nil {
			return nil, err
		}
		if _, err := n.client.SwarmJoin(ctx, client.SwarmJoinOptions{
			ListenAddr: "0.0.0.0:2377", AdvertiseAddr: n.Addr, RemoteAddrs: []string{nodes[0].Addr + ":2377"}, JoinToken: s.Swarm.JoinTokens.Worker,
		}); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// addDocker starts a Docker Engine in namespaces of its own, so that it leaves nothing behind.
func (b *bench) addDocker(ctx context.Context, c *cluster, i int) (n devNode, err error) {
	root, err := b.dockerEngine(ctx)
	if err != nil {
		return n, err
	}
	n = devNode{Name: fmt.Sprint("d", i+1), Addr: c.addr(byte(200 + i))}
	dir, cgroup := filepath.Join(b.work, c.name+n.Name), "/skep-dev/"+c.name+"/"+n.Name
	n.NetNS, n.Socket = c.bridge()+"-"+n.Name, filepath.Join(dir, "s.sock")
	if err := errors.Join(os.MkdirAll(dir+"/x", 0o755), execute(ctx, "ip", "netns", "add", n.NetNS)); err != nil {
		return n, err
	}
	cmd := exec.Command("nsenter", "--net=/run/netns/"+n.NetNS, "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child",
		"--mount-proc", "sh", "-c", `hostname "$0" && mount -t tmpfs none "$1/x" && shift && exec "$@" >"$LOG" 2>&1`, n.Name, dir,
		filepath.Join(root, "dockerd"), "--data-root", dir+"/d", "--exec-root", dir+"/x", "-p", dir+"/pid", "-H", "unix://"+n.Socket,
		"--cgroup-parent", cgroup, "--insecure-registry", devSubnets)
	cmd.Env = append(os.Environ(), "LOG="+dir+"/log", "PATH="+root+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
	c.undo = append(c.undo, func() error {
		if cmd.Process != nil {
			_ = cmd.Process.Signal(syscall.SIGKILL) // unshare ends the whole PID namespace
			_ = cmd.Wait()
		}
		ctx := context.WithoutCancel(ctx)
		return errors.Join(execute(ctx, "ip", "netns", "del", n.NetNS),
			poll(ctx, time.Minute, func() error { return process.RemoveCgroups(cgroup) }))
	})
	for _, args := range [][]string{
		{"link", "add", "name", n.Name, "netns", c.bridge(), "type", "veth", "peer", "name", "eth0", "netns", n.NetNS},
		{"-n", c.bridge(), "link", "set", n.Name, "master", "br0", "up"},
		{"-n", n.NetNS, "link", "set", "lo", "up"},
		{"-n", n.NetNS, "addr", "add", n.Addr + "/24", "dev", "eth0"},
		{"-n", n.NetNS, "link", "set", "eth0", "up"},
	} {
		if err := execute(ctx, "ip", args...); err != nil {
			return n, err
		}
	}
	if err := cmd.Start(); err != nil {
		return n, err
	}
	n.client, err = client.New(client.WithHost("unix://" + n.Socket))
	if err != nil {
		return n, err
	}
	return n, poll(ctx, time.Minute, func() error { return process.Ping(ctx, n.Socket) })
}

// execute runs a program, and returns its output as part of an error.
func execute(ctx context.Context, program string, args ...string) error {
	if out, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, out)
	}
	return nil
}
