package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// linkRate is low enough for two cores to do the work of all receivers.
	linkRate = "100mbit"
	// receivers is the number of workers, and imageMB the size of the image that they receive.
	receivers = 8
	imageMB   = 300
)

// distribution measures how long a new image takes to run on one worker and on all, and raft's latency meanwhile.
func (b *bench) distribution(ctx context.Context) (err error) {
	for i := range receivers { // on one disk, the workers would wait for each other, and raft for them
		if err := inMemory(filepath.Join("/var/lib/skep-dev", b.nextDev(), fmt.Sprint("w", i+1))); err != nil {
			return err
		}
	}
	c, err := b.newCluster(ctx, 3, receivers)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	i, err := c.leaderIndex(ctx)
	if err != nil {
		return err
	}
	leader := c.nodes[i].client
	if err := errors.Join(c.limit(ctx, linkRate), settle(ctx)); err != nil {
		return err
	}
	idle, err := writesDuring(ctx, leader, func() error { return backoff.Sleep(ctx, 5*time.Second) })
	if err != nil {
		return err
	}
	if err := b.latencyFloors(ctx, c, c.nodes[i], idle); err != nil {
		return err
	}
	for _, origin := range []string{"registry", "leader"} {
		var took, writes []float64
		for _, nodes := range []int{1, receivers} {
			spec, err := b.newImageService(ctx, c, leader, origin, nodes)
			if err != nil {
				return err
			}
			c.sent.Store(0)
			begin := time.Now()
			writes, err = writesDuring(ctx, leader, func() error { return runService(ctx, leader, spec) })
			if err != nil {
				return fmt.Errorf("from the %s to %d nodes: %w", origin, nodes, err)
			}
			took = append(took, time.Since(begin).Seconds())
			if nodes == 1 {
				b.addLatency("image from the "+origin+" to 1 node", writes, idle, "<= 2")
			}
		}
		what := "image from the " + origin
		b.add(row{what + ", 8 nodes to 1", took[1] / took[0], "x", fmt.Sprintf("%.1f s and %.1f s", took[1], took[0]), "<= 2"})
		b.addLatency(what, writes, idle, "<= 2")
		if origin == "registry" {
			b.add(row{what + ", copies that it sends to 8 nodes", float64(c.sent.Load()) / (imageMB * 1e6), "x", "", "about 1"})
		}
	}
	return nil
}

// newImageService puts a new image into the registry or on the leader, and returns a service that runs it on some workers.
func (b *bench) newImageService(
	ctx context.Context, c *cluster, leader *client.Client, origin string, nodes int,
) (swarm.ServiceSpec, error) {
	spec := service(fmt.Sprint(origin, nodes), uint64(nodes))
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}, MaxReplicas: 1}
	archive, err := b.imageFile(ctx)
	if err != nil {
		return spec, err
	}
	img, err := withRandomLayers(archive, testimage.V1, imageMB/2, imageMB/3, imageMB/6)
	if err != nil {
		return spec, err
	}
	ref := "skep.example/" + spec.Name + ":1"
	if origin == "registry" {
		ref, err = c.push(ctx, spec.Name+":1", img)
	} else {
		err = loadImage(ctx, leader, ref, img)
	}
	spec.TaskTemplate.ContainerSpec.Image = ref
	return spec, errors.Join(err, settle(ctx))
}

// withRandomLayers returns an image of an archive with more layers, of the given sizes in MB. They do not compress.
func withRandomLayers(archive, ref string, sizes ...int) (v1.Image, error) {
	tag, err := name.NewTag(ref)
	if err != nil {
		return nil, err
	}
	img, err := tarball.ImageFromPath(archive, &tag)
	if err != nil {
		return nil, err
	}
	for i, size := range sizes {
		var data bytes.Buffer
		data.Grow(size * 1_010_000)
		packed, _ := gzip.NewWriterLevel(&data, gzip.NoCompression) // the level is valid
		w := tar.NewWriter(packed)
		for file := range size {
			_ = w.WriteHeader(&tar.Header{Name: fmt.Sprintf("data-%d-%d", i, file), Mode: 0o644, Size: 1e6}) // Close reports errors
			_, _ = io.CopyN(w, rand.Reader, 1e6)
		}
		if err := errors.Join(w.Close(), packed.Close()); err != nil {
			return nil, err
		}
		layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data.Bytes())), nil })
		if err == nil {
			img, err = mutate.AppendLayers(img, layer)
		}
		if err != nil {
			return nil, err
		}
	}
	return img, nil
}

// loadImage puts an image on a node.
func loadImage(ctx context.Context, c *client.Client, ref string, img v1.Image) error {
	tag, err := name.NewTag(ref)
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(tarball.Write(tag, img, w)) }()
	result, err := c.ImageLoad(ctx, r)
	if err != nil {
		return err
	}
	defer result.Close()
	_, err = io.Copy(io.Discard, result)
	return err
}

// runService creates a service, pinned to its image's digest as the docker client does, and waits until its tasks run.
func runService(ctx context.Context, c *client.Client, spec swarm.ServiceSpec) error {
	image := spec.TaskTemplate.ContainerSpec.Image
	if _, err := c.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec, QueryRegistry: true}); err != nil {
		return err
	}
	_, err := awaitTasks(ctx, c, spec.Name, int(*spec.Mode.Replicated.Replicas), isNamed(image))
	return err
}

// writesDuring returns the latencies, in ms, of creating configs while f runs.
func writesDuring(ctx context.Context, c *client.Client, f func() error) (latencies []float64, _ error) {
	done := make(chan error, 1)
	go func() { done <- f() }()
	for {
		spec, begin := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: rand.Text()}, Data: []byte("x")}, time.Now()
		if _, err := c.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec}); err != nil {
			return nil, errors.Join(fmt.Errorf("write: %w", err), <-done)
		}
		latencies = append(latencies, 1000*time.Since(begin).Seconds())
		select {
		case err := <-done:
			return latencies, err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
