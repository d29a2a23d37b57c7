package images

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// maxMetadata bounds a manifest or configuration that a registry sends, in bytes.
	maxMetadata = 8 << 20
	// maxCachedMetadata bounds the bytes in a metadataCache, which is emptied when it is full.
	maxCachedMetadata = 8 << 20
)

// metadataCache holds manifests and configurations by their digests. Docker Hub counts each GET of a manifest as a pull,
// but not the HEAD that resolves a name and checks the caller's access. The zero value is empty.
type metadataCache struct {
	mu    sync.Mutex
	data  map[string][]byte // by REPOSITORY@DIGEST
	bytes int
}

// fetch decodes a JSON document of a repository, which it downloads unless it is cached.
func (c *metadataCache) fetch(ctx context.Context, f remotes.Fetcher, repository reference.Named, d ocispec.Descriptor, into any) error {
	key := repository.Name() + "@" + d.Digest.String()
	if data := c.get(key); data != nil {
		return json.Unmarshal(data, into)
	}
	rc, err := f.Fetch(ctx, d)
	if err != nil {
		return err
	}
	defer func() { _ = rc.Close() }() // only read from
	data, err := io.ReadAll(http.MaxBytesReader(nil, rc, maxMetadata))
	if err != nil {
		return err
	}
	if d.Digest.Validate() == nil && d.Digest.Algorithm().FromBytes(data) == d.Digest {
		c.put(key, data)
	}
	return json.Unmarshal(data, into)
}

func (c *metadataCache) get(key string) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.data[key]
}

func (c *metadataCache) put(key string, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.data == nil || c.bytes+len(data) > maxCachedMetadata {
		c.data, c.bytes = map[string][]byte{}, 0
	}
	c.data[key] = data
	c.bytes += len(data)
}
