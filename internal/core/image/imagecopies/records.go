package imagecopies

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// Kind is the kind, and the name, of the resource that lists the kept images.
const Kind = "skep.images"

// Handler is the name of the handler through which a node serves its images to managers.
const Handler = "images"

func keptSetting() store.Setting[*skepv1.KeptImages] {
	return store.Setting[*skepv1.KeptImages]{
		Kind:        Kind,
		Description: "images that services use and no registry has",
	}
}

// Kept returns the images that the swarm keeps, by their digests.
func Kept(s *store.Snapshot) map[string]*skepv1.KeptImage {
	list := keptSetting().Get(s)
	if list == nil {
		return nil
	}
	out := make(map[string]*skepv1.KeptImage, len(list.GetImages()))
	for _, i := range list.GetImages() {
		out[i.GetDigest()] = i
	}
	return out
}

// Digests returns the sorted digests of the images that the swarm keeps.
func Digests(s *store.Snapshot) []string { return slices.Sorted(maps.Keys(Kept(s))) }

// Keep marks an image as kept and records that a node has a copy. It writes nothing if both are already recorded.
func Keep(tx *store.Tx, random io.Reader, digest, name, nodeID string) error {
	kept := Kept(tx.Snapshot())
	next := &skepv1.KeptImage{Digest: digest, Name: name}
	if old := kept[digest]; old != nil {
		next = proto.CloneOf(old)
	}
	if slices.Contains(next.GetNodeIds(), nodeID) {
		return nil
	}
	next.NodeIds = append(slices.DeleteFunc(next.GetNodeIds(), func(id string) bool { return tx.Snapshot().Node(id) == nil }), nodeID)
	if kept == nil {
		kept = map[string]*skepv1.KeptImage{}
	}
	kept[digest] = next
	return put(tx, random, kept)
}

// Lost records that a node no longer has an image.
func Lost(tx *store.Tx, random io.Reader, digest, nodeID string) error {
	kept := Kept(tx.Snapshot())
	if !slices.Contains(kept[digest].GetNodeIds(), nodeID) {
		return nil
	}
	kept[digest] = proto.CloneOf(kept[digest])
	kept[digest].NodeIds = slices.DeleteFunc(kept[digest].GetNodeIds(), func(id string) bool { return id == nodeID })
	return put(tx, random, kept)
}

// Forget stops keeping the given images. Existing copies stay on their nodes until they are removed there.
func Forget(tx *store.Tx, random io.Reader, digests []string) error {
	kept := Kept(tx.Snapshot())
	before := len(kept)
	for _, d := range digests {
		delete(kept, d)
	}
	if len(kept) == before {
		return nil
	}
	return put(tx, random, kept)
}

// put writes the list of kept images.
func put(tx *store.Tx, random io.Reader, kept map[string]*skepv1.KeptImage) error {
	list := &skepv1.KeptImages{Images: slices.SortedFunc(maps.Values(kept), func(a, b *skepv1.KeptImage) int {
		return cmp.Compare(a.GetDigest(), b.GetDigest())
	})}
	return keptSetting().Put(tx, random, list)
}

// Digest returns the digest in an image reference, or "" if it has none.
func Digest(ref string) string {
	_, digest, _ := strings.Cut(ref, "@")
	return digest
}
