package imageresolve

import (
	"maps"
	"sync"
	"time"
)

// lookups caches the results of clients' image lookups until they create or update their service.
type lookups struct {
	mu  sync.Mutex
	all map[string]lookup // by digest, and by name for the registry's last answer
}

type lookup struct {
	inRegistry bool
	nodeID     string // where it was found; empty for this node
	content    string // of a name with the digest that it resolved to: see runtime.ContentAnnotation
	failure    error  // of a name: why the registry did not resolve it
	until      time.Time
}

// nameKey is the key of an image's name in lookups, the same for all its spellings.
func nameKey(name string) string { return withDigest(name, "") }

func (a *lookups) note(digest string, i lookup) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(a.all, func(_ string, i lookup) bool { return i.until.Before(now) })
	if a.all == nil {
		a.all = map[string]lookup{}
	}
	i.until = now.Add(lookupLifetime)
	a.all[digest] = i
}

func (a *lookups) get(digest string) (i lookup, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i = a.all[digest]
	return i, time.Now().Before(i.until)
}

// maxDeclarations bounds the images in declarations, which is emptied when it is full.
const maxDeclarations = 1024

// declarations caches the VOLUMEs of images with a digest, which never change. Registries limit the requests for them.
type declarations struct {
	mu    sync.Mutex
	paths map[string][]string // by image
}

func (d *declarations) note(image string, paths []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.paths == nil || len(d.paths) >= maxDeclarations {
		d.paths = map[string][]string{}
	}
	d.paths[image] = paths
}

func (d *declarations) get(image string) (paths []string, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	paths, known = d.paths[image]
	return paths, known
}
