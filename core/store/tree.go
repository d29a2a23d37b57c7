package store

import "github.com/tidwall/btree"

// tree is an ordered map that shares its nodes with copies of itself: a copy is the plain value.
// Every change says for which snapshot it is made. If the tree was copied from another one, its
// nodes are split from the original first, so that a transaction costs what it touches, and no
// snapshot can change another. The zero value is empty.
type tree[V any] struct {
	nodes *btree.Map[string, V] // nil while empty
	owner *identity             // of the snapshot that nodes were made for
}

// degree makes nodes small, with up to 15 entries: in a large table each change of a transaction meets another node,
// and copies it.
const degree = 8

// identity tells snapshots apart. It is not the snapshot's address, or each would keep all
// those in memory that it was made from.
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

// own makes nodes that belong to owner alone. Map.Copy writes to its receiver, so it gets a copy
// of the head: the original may be read, and copied, by other goroutines at this moment.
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
