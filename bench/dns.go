package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/vishvananda/netns"
)

const (
	queryRounds = 9
	queryTime   = 500 * time.Millisecond
	// queryWindow is the number of queries that a busy client has in flight.
	queryWindow = 16
	queriedName = "web"
)

// queries measures how many DNS queries for a service's name a task gets answered in a second.
func (b *bench) queries(ctx context.Context) error {
	return b.sideBySide(ctx, func(engines []*engine) error {
		tasks := map[string]netns.NsHandle{}
		for _, e := range engines {
			ns, err := e.taskOnOverlay(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
			defer ns.Close()
			tasks[e.name] = ns
		}
		query, err := new(dns.Msg).SetQuestion(dns.Fqdn(queriedName), dns.TypeA).Pack()
		if err != nil {
			return err
		}
		for _, load := range []struct {
			row, wanted string
			ask         func(query []byte) (answers int, err error)
		}{
			{"everyday, DNS queries", ">= 2", askMany},
			{"DNS queries, one at a time from a new socket", "", askEach},
		} {
			rates := map[string][]float64{}
			for range queryRounds {
				for _, e := range engines {
					if err := errors.Join(ctx.Err(), inNS(tasks[e.name], func() error {
						begin := time.Now()
						answers, err := load.ask(query)
						rates[e.name] = append(rates[e.name], float64(answers)/time.Since(begin).Seconds())
						return err
					})); err != nil {
						return fmt.Errorf("%s: %w", e.name, err)
					}
				}
			}
			b.compare(load.row, load.wanted, "/s", rates, moreIsBetter)
		}
		return nil
	})
}

// taskOnOverlay starts a service on a new overlay network, and returns the network namespace of its task once the name
// of the service resolves there.
func (e *engine) taskOnOverlay(ctx context.Context) (netns.NsHandle, error) {
	if _, err := e.client.NetworkCreate(ctx, "front", client.NetworkCreateOptions{Driver: "overlay"}); err != nil {
		return 0, err
	}
	spec := service(queriedName, 1)
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}}
	if err := e.runSpec(ctx, spec); err != nil {
		return 0, err
	}
	list, err := e.client.ContainerList(ctx, client.ContainerListOptions{})
	if err != nil || len(list.Items) != 1 {
		return 0, errors.Join(fmt.Errorf("%d containers are listed", len(list.Items)), err)
	}
	task, err := e.client.ContainerInspect(ctx, list.Items[0].ID, client.ContainerInspectOptions{})
	if err != nil {
		return 0, err
	}
	if err := poll(ctx, time.Minute, func() error { return resolves(ctx, task.Container.State.Pid) }); err != nil {
		return 0, err
	}
	return netns.GetFromPid(task.Container.State.Pid)
}

// resolves returns an error unless the service's name has an address for a process.
func resolves(ctx context.Context, pid int) error {
	ns, err := netns.GetFromPid(pid)
	if err != nil {
		return err
	}
	defer ns.Close()
	return inNS(ns, func() error {
		answer, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(queriedName), dns.TypeA), "127.0.0.11:53")
		if err == nil && len(answer.Answer) == 0 {
			err = fmt.Errorf("%s has no address", queriedName)
		}
		return err
	})
}

// askMany keeps queryWindow queries in flight on one socket, as dnsperf does.
func askMany(query []byte) (answers int, err error) {
	c, err := dialResolver()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	buf := make([]byte, dns.MinMsgSize)
	for sent, begin := 0, time.Now(); sent == 0 || answers < sent; answers++ {
		for ; sent < answers+queryWindow && time.Since(begin) < queryTime; sent++ {
			if _, err := c.Write(query); err != nil {
				return 0, err
			}
		}
		if err := readAnswer(c, buf); err != nil {
			return 0, err
		}
	}
	return answers, nil
}

// askEach sends one query after the other, each from a new socket, as the C library does.
func askEach(query []byte) (answers int, err error) {
	buf := make([]byte, dns.MinMsgSize)
	for begin := time.Now(); time.Since(begin) < queryTime; answers++ {
		c, err := dialResolver()
		if err != nil {
			return 0, err
		}
		_, err = c.Write(query)
		if err == nil {
			err = readAnswer(c, buf)
		}
		if err := errors.Join(err, c.Close()); err != nil {
			return 0, err
		}
	}
	return answers, nil
}

// dialResolver connects to the resolver of the container in whose network namespace it is called.
func dialResolver() (net.Conn, error) {
	c, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 11), Port: 53})
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(10 * time.Second))
}

// readAnswer reads a response, which must have no error and one record.
func readAnswer(c net.Conn, buf []byte) error {
	const headerSize, rcodeAt, answersAt = 12, 3, 7
	n, err := c.Read(buf)
	if err == nil && (n < headerSize || buf[rcodeAt]&0xf != dns.RcodeSuccess || buf[answersAt] != 1) {
		err = fmt.Errorf("unexpected response %x", buf[:n])
	}
	return err
}
