package main

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/buildkit/api/services/control"
	"github.com/moby/moby/api/types/build"
)

// usage answers with what is kept between builds, for `docker system df`.
func (s *server) usage(w http.ResponseWriter, r *http.Request) error {
	found, err := s.control.DiskUsage(r.Context(), &moby_buildkit_v1.DiskUsageRequest{})
	if err != nil {
		return err
	}
	records := []build.CacheRecord{}
	for _, u := range found.GetRecord() {
		records = append(records, cacheRecord(u))
	}
	answer(w, http.StatusOK, records)
	return nil
}

func cacheRecord(u *moby_buildkit_v1.UsageRecord) build.CacheRecord {
	c := build.CacheRecord{
		ID: u.GetID(), Parents: u.GetParents(), Type: u.GetRecordType(), Description: u.GetDescription(),
		InUse: u.GetInUse(), Shared: u.GetShared(),
		Size: u.GetSize(), CreatedAt: u.GetCreatedAt().AsTime(), UsageCount: int(u.GetUsageCount()),
	}
	if u.GetLastUsedAt() != nil {
		used := u.GetLastUsedAt().AsTime()
		c.LastUsedAt = &used
	}
	return c
}

// prune answers POST /build/prune.
func (s *server) prune(w http.ResponseWriter, r *http.Request) error {
	request, err := parsePrune(r.URL.Query(), time.Now())
	if err != nil {
		return err
	}
	removed, err := s.client.ControlClient().Prune(r.Context(), request)
	if err != nil {
		return err
	}
	report := build.CachePruneReport{CachesDeleted: []string{}}
	for {
		u, err := removed.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		report.CachesDeleted = append(report.CachesDeleted, u.GetID())
		report.SpaceReclaimed += uint64(max(u.GetSize(), 0))
	}
	answer(w, http.StatusOK, report)
	return nil
}

// parsePrune reads the query of POST /build/prune.
func parsePrune(q url.Values, now time.Time) (*moby_buildkit_v1.PruneRequest, error) {
	p := &moby_buildkit_v1.PruneRequest{All: isTrue(q.Get("all"))}
	for name, into := range map[string]*int64{
		"keep-storage": &p.ReservedSpace, "reserved-space": &p.ReservedSpace,
		"max-used-space": &p.MaxUsedSpace, "min-free-space": &p.MinFreeSpace,
	} {
		if text := q.Get(name); text != "" {
			n, err := strconv.ParseInt(text, 10, 64)
			if err != nil || n < 0 {
				return nil, badRequest("%s is in bytes and expects an integer, got %v", name, text)
			}
			if n > 0 {
				*into = n
			}
		}
	}
	filters, err := parseFilters(q.Get("filters"))
	if err != nil {
		return nil, err
	}
	for key, values := range filters {
		for _, v := range values {
			switch key {
			case "until", "unused-for":
				p.KeepDuration, err = keepFor(v, now)
				if err != nil {
					return nil, badRequest("invalid filter '%s=%s': %v", key, v, err)
				}
			case "id":
				p.Filter = append(p.Filter, "id~="+v)
			case "type", "parent", "description", "inuse", "shared", "private":
				f := key + "==" + v
				if v == "true" || v == "" {
					f = key
				}
				p.Filter = append(p.Filter, f)
			default:
				return nil, badRequest("invalid filter '%s'", key)
			}
		}
	}
	if len(p.Filter) > 1 {
		p.Filter = []string{strings.Join(p.Filter, ",")} // all filters must match
	}
	return p, nil
}

// parseFilters reads filters in either form that Docker's API has had.
func parseFilters(text string) (map[string][]string, error) {
	if text == "" {
		return nil, nil
	}
	var raw map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &raw); err != nil {
		return nil, badRequest("invalid filter: %v", err)
	}
	out := map[string][]string{}
	for key, data := range raw {
		var list []string
		if json.Unmarshal(data, &list) == nil {
			out[key] = list
			continue
		}
		var set map[string]bool
		if err := json.Unmarshal(data, &set); err != nil {
			return nil, badRequest("invalid filter '%s': %v", key, err)
		}
		for v, ok := range set {
			if ok {
				out[key] = append(out[key], v)
			}
		}
		slices.Sort(out[key])
	}
	return out, nil
}

// keepFor returns the nanoseconds for which what was used is kept: text is a duration or a time.
func keepFor(text string, now time.Time) (int64, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return int64(d), nil
	}
	if seconds, err := strconv.ParseInt(text, 10, 64); err == nil {
		return int64(now.Sub(time.Unix(seconds, 0))), nil
	}
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, errors.New("must be a duration or a timestamp")
	}
	return int64(now.Sub(at)), nil
}
