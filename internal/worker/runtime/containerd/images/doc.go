// Package images presents containerd's images in Docker's model: with IDs, names and tags, pulled from and pushed
// to registries, loaded and saved as archives.
//
// containerd owns images, their content and their snapshots; a Store caches immutable data and tracks how long each
// image has been unused. It is safe for concurrent use. Containers are left to the caller: Config.Users reports
// which ones use an image.
//
// Files: images.go resolves references; inspect.go describes images; names.go tags images and keeps dangling ones;
// remove.go and unused.go remove images; pull.go, push.go and registry.go access registries through package
// registries; pulls.go deduplicates concurrent pulls; platform.go matches platforms; tar.go reads and writes
// archives; partial.go handles indexes that list absent platforms; import.go makes an image of a file system; blobs.go
// reads large blobs; share.go copies images between nodes; damage.go removes corrupt content; inventory.go detects
// images that containerd has lost; lease.go protects fetched content until it is used and frees the rest; unpack.go
// keeps an image unnamed until it is unpacked, and repairs one that is not; repair.go restores damaged files of
// unpacked layers; autoprune.go removes images while space is low; usage.go measures them.
package images
