package nft

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	mdnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Batch is a list of encoded changes. It can be committed in any number of namespaces.
type Batch []mdnetlink.Message

// Record returns the changes that add makes. The library does not export them, so they are taken from the hook that it
// provides for tests.
func Record(add func(*nftables.Conn) error) (Batch, error) {
	var batch Batch
	recorder, err := nftables.New(nftables.WithTestDial(func(sent []mdnetlink.Message) ([]mdnetlink.Message, error) {
		batch = append(batch, sent...)
		return nil, nil
	}))
	if err != nil {
		return nil, err
	}
	if err := add(recorder); err != nil {
		return nil, err
	}
	if err := recorder.Flush(); err != nil || len(batch) == 0 {
		return nil, err
	}
	return slices.Clip(batch[1 : len(batch)-1]), nil // without the begin and end of the transaction
}

// Session is a connection to the nftables of one namespace that stays open between transactions. Closing one after a
// transaction blocks for an RCU grace period, which is a hundred times longer than the transaction. An open Session keeps
// its namespace alive. It closes itself after an error, because replies may be left. The zero value is closed.
type Session struct{ conn *mdnetlink.Conn }

// IsOpen reports whether the session can be used.
func (s *Session) IsOpen() bool { return s.conn != nil }

// Open connects a closed session.
func (s *Session) Open(ns netns.NsHandle) error {
	conn, err := mdnetlink.Dial(unix.NETLINK_NETFILTER, &mdnetlink.Config{NetNS: int(ns)})
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	if err := makeRoom(conn); err != nil {
		return errors.Join(fmt.Errorf("open nftables: %w", err), conn.Close())
	}
	s.conn = conn
	return nil
}

// Close closes the session if it is open.
func (s *Session) Close() {
	if s.conn != nil {
		_ = s.conn.Close() // nothing is buffered
		s.conn = nil
	}
}

// Commit sends a batch, which must not be empty, as one transaction, and returns its first error.
func (s *Session) Commit(batch Batch) error {
	delimiter := func(kind mdnetlink.HeaderType) Batch {
		return Batch{{
			Header: mdnetlink.Header{Type: kind, Flags: mdnetlink.Request},
			Data:   []byte{unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES},
		}}
	}
	batch = slices.Concat(delimiter(unix.NFNL_MSG_BATCH_BEGIN), batch, delimiter(unix.NFNL_MSG_BATCH_END))
	// Only the last change is acknowledged, so the first reply is an error or means success.
	for i, m := range batch {
		batch[i].Header = mdnetlink.Header{Type: m.Header.Type, Flags: m.Header.Flags &^ (mdnetlink.Acknowledge | mdnetlink.Echo)}
	}
	batch[len(batch)-2].Header.Flags |= mdnetlink.Acknowledge
	_, err := s.conn.SendMessages(batch)
	if err == nil {
		_, err = s.conn.Receive()
	}
	if err != nil {
		s.Close()
	}
	return err
}

// Contains reports whether a set has an element. A missing set has none.
func (s *Session) Contains(set *nftables.Set, key []byte) (bool, error) {
	attrs := mdnetlink.NewAttributeEncoder()
	attrs.String(unix.NFTA_SET_ELEM_LIST_TABLE, set.Table.Name)
	attrs.String(unix.NFTA_SET_ELEM_LIST_SET, set.Name)
	attrs.Nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, func(list *mdnetlink.AttributeEncoder) error {
		list.Nested(unix.NFTA_LIST_ELEM, func(element *mdnetlink.AttributeEncoder) error {
			element.Nested(unix.NFTA_SET_ELEM_KEY, func(value *mdnetlink.AttributeEncoder) error {
				value.Bytes(unix.NFTA_DATA_VALUE, key)
				return nil
			})
			return nil
		})
		return nil
	})
	body, err := attrs.Encode()
	if err == nil {
		_, err = s.conn.Execute(mdnetlink.Message{
			Header: mdnetlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETSETELEM, Flags: mdnetlink.Request},
			Data:   append([]byte{byte(set.Table.Family), unix.NFNETLINK_V0, 0, 0}, body...),
		})
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		s.Close()
		return false, fmt.Errorf("query nftables set %s: %w", set.Name, err)
	}
	return err == nil, nil
}
