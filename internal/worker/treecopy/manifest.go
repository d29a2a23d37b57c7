package treecopy

import (
	"bytes"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// hashSize is the length of a block's hash.
const hashSize = len(block{}.hash)

// A Manifest lists the names, types, sizes and block hashes of a copy, so that it can be verified without its source.
type Manifest struct {
	entries []*skepv1.ManifestEntry // sorted by path
}

// A ManifestFunc returns the encoded Manifest of a receiver's copy. Equal copies have equal encodings.
type ManifestFunc func() ([]byte, error)

// manifest is the ManifestFunc of an index.
func (x index) manifest() ([]byte, error) {
	m := &skepv1.TreeManifest{Entries: make([]*skepv1.ManifestEntry, 0, len(x))}
	for _, at := range slices.Sorted(maps.Keys(x)) {
		e := x[at]
		listed := &skepv1.ManifestEntry{
			Path: []byte(at), Type: e.kind(), Size: e.attrs.GetSize(), Target: slices.Concat(e.attrs.GetTarget(), e.attrs.GetLink()),
		}
		for _, b := range e.blocks {
			listed.Blocks, listed.Hashes = append(listed.Blocks, b.number), append(listed.Hashes, b.hash[:]...)
		}
		m.Entries = append(m.Entries, listed)
	}
	return proto.Marshal(m)
}

// ParseManifest decodes the result of a ManifestFunc.
func ParseManifest(data []byte) (*Manifest, error) {
	m := new(skepv1.TreeManifest)
	if err := proto.Unmarshal(data, m); err != nil {
		return nil, err
	}
	var previous []byte
	for _, e := range m.GetEntries() {
		at := string(e.GetPath())
		isInTree := filepath.IsLocal(at) && path.Clean(at) == at
		if !isInTree || bytes.Compare(previous, e.GetPath()) >= 0 || !hasValidBlocks(e) {
			return nil, fmt.Errorf("the entry %.100q is invalid", at)
		}
		previous = e.GetPath()
	}
	return &Manifest{m.GetEntries()}, nil
}

func hasValidBlocks(e *skepv1.ManifestEntry) bool {
	blocks := e.GetBlocks()
	if len(blocks) == 0 {
		return true
	}
	isInFile := e.GetType() == unix.S_IFREG && e.GetSize() > 0 && slices.Max(blocks) <= uint64(e.GetSize()-1)/volumecall.BlockSize
	return isInFile && slices.IsSorted(blocks) && len(e.GetHashes()) == len(blocks)*hashSize
}

// Size returns the number of entries, and the size of their blocks that are not holes.
func (m *Manifest) Size() (files, size uint64) {
	for _, e := range m.entries {
		for _, number := range e.GetBlocks() {
			size += blockLength(e, number)
		}
	}
	return uint64(len(m.entries)), size
}

// find returns the position of the first entry that is not before a path, and whether it has that path.
func (m *Manifest) find(at string) (int, bool) {
	return slices.BinarySearchFunc(m.entries, at, func(e *skepv1.ManifestEntry, at string) int {
		return strings.Compare(string(e.GetPath()), at)
	})
}

// blockLength returns the size of a block of a file. Only the last may be short.
func blockLength(e *skepv1.ManifestEntry, number uint64) uint64 {
	return min(volumecall.BlockSize, uint64(e.GetSize())-number*volumecall.BlockSize)
}
