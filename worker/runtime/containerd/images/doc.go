// Package images shows what containerd keeps of images as Docker does: with ids, names and tags,
// pulled from registries and pushed to them, loaded and saved as archives.
//
// containerd owns images, their content and what is unpacked of it; a Store caches what cannot change
// and counts how long an image has had no container. It may be used from any goroutine. Containers are
// its callers': Config.Users tells it who uses an image.
//
// Parts: images.go finds an image by any of its names; inspect.go describes images; names.go gives names,
// and keeps an image that has lost its last one; remove.go and unused.go remove; pull.go, push.go
// and registry.go ask registries, which the package registries reaches; pulls.go lets all who want an image wait
// for one pull; platform.go compares processors; tar.go reads and writes archives; share.go gives images to
// other nodes and takes theirs; damage.go removes what is not as it arrived; inventory.go notices what
// containerd has lost; lease.go keeps what is fetched until it is used, and drops what is not; unpack.go keeps an
// image unnamed until it is unpacked, and repairs one that is not.
package images
