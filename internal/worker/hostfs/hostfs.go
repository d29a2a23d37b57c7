// Package hostfs examines and creates the sources of bind mounts on this node. It keeps no state. Functions with a context
// return when it ends, even if a file system does not respond.
package hostfs

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Find returns those of some paths that exist. No regular file is found at a path that ends in a slash.
func Find(ctx context.Context, paths []string, docker Docker) ([]string, error) {
	absent := func(path string) bool {
		return missing(docker.Redirect(path)) || strings.HasSuffix(path, "/") && isFile(docker.Redirect(path))
	}
	return interruptibly(ctx, func() ([]string, error) { return slices.DeleteFunc(slices.Clone(paths), absent), nil })
}

func isFile(path string) bool {
	info, err := os.Stat(filepath.Clean(path))
	return err == nil && info.Mode().IsRegular()
}

// missing reports whether a path certainly does not exist. One that cannot be examined may hold data.
func missing(path string) bool {
	_, err := os.Stat(filepath.Clean(path))
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// interruptibly returns the result of f, or the error of ctx. A system call on a network file system cannot be canceled,
// so f then continues until the server responds.
func interruptibly[T any](ctx context.Context, f func() (T, error)) (none T, _ error) {
	var value T
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = f()
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
