package volumes

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"testing"
	"testing/iotest"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
)

// volumeArchive returns an archive whose last file ends with zeros, as the archive itself does.
func volumeArchive(root string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	header := func(kind byte, name string, size int) {
		w.WriteHeader(&tar.Header{Typeflag: kind, Name: root + name, Size: int64(size), Mode: 0o750, Uid: os.Getuid(), Gid: os.Getgid()})
	}
	header(tar.TypeDir, "/", 0)
	header(tar.TypeReg, "/rows", 1)
	w.Write([]byte("1"))
	header(tar.TypeReg, "/zeros", 2048)
	w.Write(make([]byte, 2048))
	w.Close()
	return b.Bytes()
}

func (r *importRig) upload(from io.Reader, replace bool) error {
	return r.store.ImportVolumeArchive(r.Context(), client.VolumeArchive{Volume: "data", Labels: map[string]string{"a": "b"}, Replace: replace}, from)
}

func TestImportArchiveMustBeComplete(t *testing.T) {
	r, whole := newImportRig(t), volumeArchive("_data")
	bad := []io.Reader{
		bytes.NewReader(volumeArchive("other")),
		io.MultiReader(bytes.NewReader(whole), iotest.ErrReader(errors.New("aborted"))),
	}
	for n := 0; n < len(whole); n += 256 {
		bad = append(bad, bytes.NewReader(whole[:n]))
	}
	for i, from := range bad {
		if err := r.upload(from, false); model.KindOf(err) != model.Invalid || r.store.get("data") != nil || isDir(r.store.importDir("data")) {
			t.Fatalf("archive %d: %v, and the record is %+v", i, err, r.store.get("data"))
		}
	}
	if err := r.upload(iotest.DataErrReader(bytes.NewReader(whole)), false); err != nil {
		t.Fatal(err)
	}
	r.want(r.store.data("data"), "1")
	if info, _ := os.Stat(r.store.data("data")); info.Mode().Perm() != 0o750 || r.store.get("data").Labels["a"] != "b" {
		t.Errorf("the mode is %v, and the record %+v", info.Mode(), r.store.get("data"))
	}
}

// Version 1.0.0 created the volume before it copied the data, and did not record whether a task had mounted it.
func TestImportKeepsVolumeOfV1(t *testing.T) {
	r := newImportRig(t)
	if _, err := r.store.CreateVolume(r.Context(), volume.CreateRequest{
		Name: "data", Labels: map[string]string{"skep.import": "2026-01-02T15:04:05Z d1"},
	}); err != nil {
		t.Fatal(err)
	}
	r.write(r.store.data("data"), "new")
	_, local := r.try(client.ImportInstall, false)
	for _, err := range []error{local, r.upload(bytes.NewReader(volumeArchive("_data")), false)} {
		if model.KindOf(err) != model.Exists {
			t.Errorf("without Replace: %v", err)
		}
	}
	if err := r.upload(bytes.NewReader(volumeArchive("_data")[:1024]), true); err == nil {
		t.Error("a truncated archive was accepted")
	}
	r.want(r.store.data("data"), "new")
	if err := r.upload(bytes.NewReader(volumeArchive("_data")), true); err != nil {
		t.Fatal(err)
	}
	r.want(r.store.data("data"), "1")
}

func TestImportReportsLastChange(t *testing.T) {
	r, before := newImportRig(t), time.Now().Add(-time.Second)
	r.write(r.docker(), "1")
	os.Chtimes(r.docker()+"/rows", time.Unix(1, 0), time.Unix(1, 0))
	os.Chtimes(r.docker(), time.Unix(1, 0), time.Unix(1, 0))
	if changed := r.do(client.ImportInspect).Changed; changed.Before(before) {
		t.Errorf("the last change was at %v", changed)
	}
}
