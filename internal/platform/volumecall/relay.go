package volumecall

import (
	"bytes"
	"context"
	"errors"

	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Relay connects the sender and the receiver of one tree.
type Relay struct {
	From, To *Conn

	begun bool
	buf   []byte
}

// Round runs one round, at no more than a rate in bytes per second unless that is zero. When it succeeds, the receiver has
// on its disk what the sender has read. progress is called with the size of each block before it is passed on.
func (r *Relay) Round(ctx context.Context, bytesPerSecond uint64, progress func(bytes uint64) error) error {
	limiter := rate.NewLimiter(rate.Inf, 0)
	if bytesPerSecond > 0 {
		limiter = rate.NewLimiter(rate.Limit(bytesPerSecond), max(BlockSize, int(bytesPerSecond/10)))
	}
	if !r.begun {
		r.buf, r.begun = make([]byte, BlockSize), true
		if _, err := r.forward(r.To, r.From, func(int) error { return nil }); err != nil {
			return err
		}
	}
	if err := r.From.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_ROUND}); err != nil {
		return err
	}
	sent, err := r.forward(r.From, r.To, func(n int) error {
		if err := progress(uint64(n)); err != nil {
			return err
		}
		return limiter.WaitN(ctx, n)
	})
	if err != nil {
		return err
	}
	stored := new(skepv1.TreeMessage)
	if err := r.To.Receive(stored); err != nil {
		return err
	}
	if len(sent.GetHash()) == 0 || !bytes.Equal(sent.GetHash(), stored.GetHash()) {
		return model.Errorf(model.Internal, "verify the copy: the digests of the two file lists differ")
	}
	return nil
}

// forward passes messages on up to END, which it returns.
func (r *Relay) forward(from, to *Conn, pace func(int) error) (*skepv1.TreeMessage, error) {
	for {
		m := new(skepv1.TreeMessage)
		if err := from.Receive(m); err != nil {
			return nil, err
		}
		if m.GetType() == skepv1.TreeMessage_END {
			return m, to.Send(m)
		}
		size, err := DataSize(m)
		if err == nil && size > 0 {
			err = from.ReceiveData(r.buf[:size])
			if err == nil {
				err = pace(size)
			}
		}
		if err == nil {
			err = to.Queue(m, r.buf[:size])
		}
		if err != nil {
			return nil, err
		}
	}
}

// Close closes both connections.
func (r *Relay) Close() error { return errors.Join(r.From.Close(), r.To.Close()) }
