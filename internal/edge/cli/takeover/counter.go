package takeover

import (
	"io"
	"time"
)

// counter reports the amount read, once per second.
type counter struct {
	r      io.Reader
	n      int64
	err    error // the read error
	last   time.Time
	report func(n int64)
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	if now := time.Now(); now.Sub(c.last) > time.Second {
		if !c.last.IsZero() {
			c.report(c.n)
		}
		c.last = now
	}
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}
