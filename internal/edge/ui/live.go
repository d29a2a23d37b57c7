package ui

import (
	"encoding/json"
	"fmt"
	"hash/maphash"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// interval is the minimum time between renders. Under frequent changes, pages get the latest
	// state at this rate, never a backlog.
	interval = 250 * time.Millisecond
	// beat is the heartbeat interval of a stream.
	beat = time.Second
	// again is how often a page is rendered even without changes, because some content depends on the time.
	again = 10 * time.Second
	// haveParameter is the query parameter of a stream that lists the checksums of what the browser has.
	haveParameter = "have"
)

// message carries new content for a block.
type message struct {
	ID   string `json:"id"`
	HTML string `json:"html"`
	// Moves is set if the update would shift the layout.
	Moves bool `json:"moves,omitempty"`
	// Marks and Tally come instead of HTML where nothing else has changed.
	Marks string `json:"marks,omitempty"`
	Tally string `json:"tally,omitempty"`
}

// shown is the browser's version of a block or section. For a section, order lists its blocks.
type shown struct {
	sum   uint64
	order string
	quick quick // without Rest
}

// stream tracks the content of one open page.
type stream struct {
	renderer

	// had are the sums of the sections that the page was loaded with. Those that are still the same are not sent.
	had   []string
	seen  map[string]shown
	quick []message // sent as one batch
	out   strings.Builder
}

// update writes the parts of the sections that differ from what the browser has.
func (st *stream) update(sections []section) error {
	st.quick = nil
	outline := layout(sections)
	replaced := st.seen[contentID].order != outline && !slices.Contains(st.had, st.sum(contentID, []byte(outline)))
	if replaced {
		html, err := st.content(sections)
		if err != nil {
			return err
		}
		if err := st.emit("block", message{ID: contentID, HTML: string(html)}); err != nil {
			return err
		}
	}
	st.seen[contentID] = shown{order: outline}
	for _, s := range sections {
		if err := st.updateSection(s, replaced); err != nil {
			return err
		}
	}
	st.had = nil
	if len(st.quick) == 0 {
		return nil
	}
	return st.emit("marks", st.quick)
}

// updateSection writes a section's changes, unless the whole content was just written.
func (st *stream) updateSection(s section, written bool) error {
	outline := s.outline()
	if !written && st.seen[s.ID].order != outline {
		html, err := st.section(s)
		if err != nil {
			return err
		}
		written = true
		if !slices.Contains(st.had, st.sum(s.ID, html)) {
			if err := st.emit("block", message{ID: s.ID, HTML: string(html), Moves: true}); err != nil {
				return err
			}
		}
	}
	st.seen[s.ID] = shown{order: outline}
	for _, b := range s.Blocks {
		if err := st.block(b, written); err != nil {
			return err
		}
	}
	return nil
}

// block writes a block's changes, unless its whole section was just written.
func (st *stream) block(b block, written bool) error {
	had := st.seen[b.ID]
	now := shown{order: b.Order}
	var html []byte
	var err error
	if b.Quick != nil {
		now.sum, now.quick = maphash.String(st.seed, b.Quick.Rest), quick{Marks: b.Quick.Marks, Tally: b.Quick.Tally}
	} else {
		html, err = st.render(b.Template, b.Data)
		if err != nil {
			return err
		}
		now.sum = maphash.Bytes(st.seed, html)
	}
	st.seen[b.ID] = now
	switch {
	case written || now == had:
		return nil
	case b.Quick != nil && now.sum == had.sum:
		st.quick = append(st.quick, message{ID: b.ID, Marks: b.Quick.Marks, Tally: b.Quick.Tally})
		return nil
	case b.Quick != nil:
		html, err = st.render(b.Template, b.Data)
		if err != nil {
			return err
		}
	}
	return st.emit("block", message{ID: b.ID, HTML: string(html), Moves: now.order != had.order})
}

// emit writes one event. JSON has no line breaks.
func (st *stream) emit(name string, data any) error {
	text, err := json.Marshal(data)
	if err != nil {
		return fmt.Errorf("send an update to the browser: %w", err)
	}
	fmt.Fprintf(&st.out, "event: %s\ndata: %s\n\n", name, text)
	return nil
}

// send passes on what was written. It reports whether the page is still open.
func (st *stream) send(w http.ResponseWriter) bool {
	_, err := w.Write([]byte(st.out.String()))
	st.out.Reset()
	return err == nil && http.NewResponseController(w).Flush() == nil
}

// live streams a page's updates as server-sent events, starting with the sections that the browser lacks.
func (u *UI) live(w http.ResponseWriter, r *http.Request) error {
	p, err := findPage(r.PathValue("page"))
	if err != nil {
		return err
	}
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" && site != "same-origin" {
		return model.Errorf(model.Denied, "cross-origin requests may not follow this swarm")
	}
	cursor, err := u.cfg.Follow()
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // proxies pass it on at once
	st := &stream{renderer: u.renderer, seen: map[string]shown{}}
	if r.Header.Get("Last-Event-ID") == "" { // else it was connected before, and the page has changed since
		st.had = strings.Split(r.URL.Query().Get(haveParameter), ".")
	}
	st.out.WriteString("id: 1\nretry: 500\n")
	ticks := time.NewTicker(beat)
	defer ticks.Stop()
	fetched := make(chan struct{}, 1)
	for {
		v, err := u.look(r, p, cursor)
		if err != nil {
			return err
		}
		v.fetched = fetched
		if err := st.update(v.sections()); err != nil {
			return err
		}
		for changed := false; !changed; changed = changed || !time.Now().Before(v.until) || u.cfg.Leader() != v.leader {
			if err := st.emit("beat", map[string]int64{"problems": int64(v.problemCount()), "now": time.Now().UnixMilli()}); err != nil {
				return err
			}
			if !st.send(w) {
				return nil
			}
			select {
			case <-cursor.Changed():
				changed = true
			case <-fetched:
				changed = true
			case <-ticks.C:
			case <-r.Context().Done():
				return nil
			}
		}
		select {
		case <-time.After(interval - time.Since(v.now)):
		case <-r.Context().Done():
			return nil
		}
		cursor.Drain()
	}
}
