package store

import "github.com/tidwall/btree"

// tree is a copy-on-write ordered map: copying the value copies the map. Every write names the snapshot that it is
// for. If the tree was copied from another snapshot, its nodes are detached from the original first, so a
// transaction costs only what it touches and no snapshot can modify another. The zero value is an empty map.
type tree[V any] struct {
	nodes *btree.Map[string, V] // nil while empty
	owner *identity             // the snapshot that owns nodes
}

// degree keeps nodes small, at up to 15 entries: in a large table, each change in a transaction touches and copies a
// different node.
const degree = 8

// identity distinguishes snapshots. Using a snapshot's address instead would keep all its ancestors in memory.
type identity struct{ _ byte }

func (t *tree[V]) get(key string) (none V, ok bool) {
	if t.nodes == nil {
		return none, false
	}
	return t.nodes.Get(key)
}

func (t *tree[V]) len() int {
	if t.nodes == nil {
		return 0
	}
	return t.nodes.Len()
}

func (t *tree[V]) scan(yield func(string, V) bool) {
	if t.nodes != nil {
		t.nodes.Scan(yield)
	}
}

func (t *tree[V]) ascend(from string, yield func(string, V) bool) {
	if t.nodes != nil {
		t.nodes.Ascend(from, yield)
	}
}

func (t *tree[V]) set(owner *identity, key string, v V) {
	t.own(owner)
	t.nodes.Set(key, v)
}

func (t *tree[V]) remove(owner *identity, key string) {
	if t.nodes != nil {
		t.own(owner)
		t.nodes.Delete(key)
	}
}

// own gives owner exclusive ownership of the nodes. Map.Copy writes to its receiver, so it is called on a copy
// of the head: other goroutines may be reading or copying the original concurrently.
func (t *tree[V]) own(owner *identity) {
	switch {
	case t.nodes == nil:
		t.nodes = btree.NewMap[string, V](degree)
	case t.owner != owner:
		head := *t.nodes
		t.nodes = head.Copy()
	}
	t.owner = owner
}
