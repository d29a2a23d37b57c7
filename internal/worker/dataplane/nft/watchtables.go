package nft

import (
	"context"
	"errors"
	"fmt"
	"os"

	mdnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// WatchTables signals removed once at the start and whenever a table in the namespace is deleted, until ctx is done.
// Reloading a firewall often deletes all tables, including ours. Signals are coalesced while one is pending.
func WatchTables(ctx context.Context, ns netns.NsHandle, removed chan<- struct{}) error {
	conn, err := mdnetlink.Dial(unix.NETLINK_NETFILTER, &mdnetlink.Config{NetNS: int(ns)})
	if err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	defer conn.Close() //nolint:errcheck // nothing was written
	if err := conn.JoinGroup(unix.NFNLGRP_NFTABLES); err != nil {
		return fmt.Errorf("watch nftables: %w", err)
	}
	removed <- struct{}{} // deletions before the subscription were not reported
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	for {
		messages, err := conn.Receive()
		gone := errors.Is(err, unix.ENOBUFS) // events were lost to a buffer overflow
		switch {
		case ctx.Err() != nil || errors.Is(err, os.ErrClosed):
			return nil
		case err != nil && !gone:
			return fmt.Errorf("watch nftables: %w", err)
		}
		for _, m := range messages {
			gone = gone || m.Header.Type == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_DELTABLE
		}
		if !gone {
			continue
		}
		select {
		case removed <- struct{}{}:
		default:
		}
	}
}
