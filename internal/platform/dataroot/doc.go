// Package dataroot manages what concerns a node's data root as a whole: the space that is reserved for a start on a full
// disk, the damaged files that components have set aside, the record of a crash, and the sizes of directories.
//
// All state is in the data root, which the caller must have locked. The components decide what is damaged.
package dataroot
