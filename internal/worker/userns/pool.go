package userns

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/moby/sys/user"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// rangeSize is the number of IDs that each container gets.
	rangeSize = 1 << 16
	// poolUser is the name in subuid and subgid that an administrator assigns the pool to.
	poolUser = "skep"
	// The pool without such an entry: above systemd's range for containers, and below the IDs that some
	// programs read as negative.
	defaultFirst, defaultEnd = 0x7000_0000, 0x7ffe_0000
)

// Pool assigns ranges of host IDs to containers. The zero value uses the files in /etc.
type Pool struct {
	// Etc is the directory of subuid, subgid, passwd and group; empty is /etc.
	Etc string

	mu   sync.Mutex
	held map[string]Mapping // by container ID
}

// Hold records that a container uses m, which other containers may use too.
func (p *Pool) Hold(id string, m Mapping) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hold(id, m)
}

func (p *Pool) hold(id string, m Mapping) {
	if m.IsZero() {
		return
	}
	if p.held == nil {
		p.held = map[string]Mapping{}
	}
	p.held[id] = m
}

// Release frees a container's range, if it has one.
func (p *Pool) Release(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.held, id)
}

// Allocate gives a container a range that overlaps neither another container's nor another user's subordinate IDs.
func (p *Pool) Allocate(id string) (Mapping, error) {
	uids, gids, err := p.subordinate()
	if err != nil {
		return Mapping{}, err
	}
	ownUIDs, takenUIDs := split(uids)
	ownGIDs, takenGIDs := split(gids)
	switch {
	case len(ownUIDs)+len(ownGIDs) == 0:
		ownUIDs = []user.SubID{{SubID: defaultFirst, Count: defaultEnd - defaultFirst}}
		ownGIDs = ownUIDs
	case len(ownUIDs) == 0 || len(ownGIDs) == 0:
		return Mapping{}, model.Errorf(model.Precondition, "only one of %s and %s has a range for %s: add one to the other",
			p.file("subuid"), p.file("subgid"), poolUser)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.held {
		takenUIDs = append(takenUIDs, user.SubID{SubID: int64(m.UID), Count: int64(m.Size)})
		takenGIDs = append(takenGIDs, user.SubID{SubID: int64(m.GID), Count: int64(m.Size)})
	}
	m := Mapping{UID: firstFree(ownUIDs, takenUIDs), GID: firstFree(ownGIDs, takenGIDs), Size: rangeSize}
	if m.UID == 0 || m.GID == 0 {
		return Mapping{}, model.Errorf(model.Exhausted, "no range of %d IDs is free for a user namespace: remove stopped containers, "+
			"or give %s more IDs in %s and %s", rangeSize, poolUser, p.file("subuid"), p.file("subgid"))
	}
	p.hold(id, m)
	return m, nil
}

// split separates the entries of poolUser from the others.
func split(entries []user.SubID) (own, others []user.SubID) {
	for _, e := range entries {
		if e.Name == poolUser {
			own = append(own, e)
		} else {
			others = append(others, e)
		}
	}
	return own, others
}

// firstFree returns the first ID of a range within own that overlaps nothing in taken, or 0. It sorts taken.
func firstFree(own, taken []user.SubID) uint32 {
	slices.SortFunc(taken, func(a, b user.SubID) int { return cmp.Compare(a.SubID, b.SubID) })
	for _, block := range own {
		first := max(block.SubID, rangeSize) // never the host's own users
		for _, t := range taken {
			if t.SubID < first+rangeSize {
				first = max(first, t.SubID+t.Count)
			}
		}
		if first+rangeSize <= min(block.SubID+block.Count, math.MaxUint32) {
			return uint32(first)
		}
	}
	return 0
}

// Remap returns the mapping that all containers share under Docker's setting userns-remap: the first subordinate ranges
// of USER[:GROUP], given by name or number. For "default" that is the user dockremap. If dockremap has no ranges, the
// result is zero, and each container is to get its own.
func (p *Pool) Remap(setting string) (Mapping, error) {
	name, group, hasGroup := strings.Cut(setting, ":")
	if setting == "default" {
		name = "dockremap"
	}
	uids, gids, err := p.subordinate()
	if err != nil {
		return Mapping{}, err
	}
	names := p.userNames(name)
	groups := names
	if hasGroup {
		groups = p.groupNames(group)
	}
	u := slices.IndexFunc(uids, func(e user.SubID) bool { return slices.Contains(names, e.Name) })
	g := slices.IndexFunc(gids, func(e user.SubID) bool { return slices.Contains(groups, e.Name) })
	if u < 0 && g < 0 && setting == "default" {
		return Mapping{}, nil
	}
	if u < 0 || g < 0 {
		return Mapping{}, model.Errorf(model.Invalid, "userns-remap %q needs a range in both %s and %s: add a line such as %s:231072:65536, "+
			"or use the value default", setting, p.file("subuid"), p.file("subgid"), name)
	}
	uid, gid, size := uids[u].SubID, gids[g].SubID, min(uids[u].Count, gids[g].Count)
	if min(uid, gid, size) <= 0 || max(uid, gid)+size > math.MaxUint32 {
		return Mapping{}, model.Errorf(model.Invalid, "userns-remap %q: its ranges in %s and %s must lie between 1 and %d",
			setting, p.file("subuid"), p.file("subgid"), uint32(math.MaxUint32-1))
	}
	return Mapping{UID: uint32(uid), GID: uint32(gid), Size: uint32(size)}, nil
}

// userNames returns the name and the number of a user that is given by either.
func (p *Pool) userNames(given string) []string {
	users, _ := user.ParsePasswdFile(p.file("passwd")) // a range needs no account
	for _, u := range users {
		if names := []string{u.Name, strconv.Itoa(u.Uid)}; slices.Contains(names, given) {
			return names
		}
	}
	return []string{given}
}

// groupNames is like userNames, for a group.
func (p *Pool) groupNames(given string) []string {
	groups, _ := user.ParseGroupFile(p.file("group")) // a range needs no account
	for _, g := range groups {
		if names := []string{g.Name, strconv.Itoa(g.Gid)}; slices.Contains(names, given) {
			return names
		}
	}
	return []string{given}
}

func (p *Pool) file(name string) string { return filepath.Join(cmp.Or(p.Etc, "/etc"), name) }

// subordinate reads the subordinate IDs of all users. A missing file has none.
func (p *Pool) subordinate() (uids, gids []user.SubID, err error) {
	read := func(name string) ([]user.SubID, error) {
		entries, err := user.ParseSubIDFile(p.file(name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("read subordinate IDs: %w", err)
		}
		return entries, nil
	}
	uids, err = read("subuid")
	if err != nil {
		return nil, nil, err
	}
	gids, err = read("subgid")
	return uids, gids, err
}
