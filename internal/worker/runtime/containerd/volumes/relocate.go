package volumes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
)

// Relocate returns stored mounts with the paths that volumes and images have now, which differ after the data root has
// moved. layer returns the present path of a path in an image's layer. Bind mounts stay as the user wrote them.
func (s *Store) Relocate(mounts []Mount, layer func(string) string) []Mount {
	out := slices.Clone(mounts)
	for i := range out {
		switch m := &out[i]; {
		case m.Type == mount.TypeVolume && m.Source != s.data(m.Name):
			s.relocateVolume(m)
		case m.Image != nil:
			relocateImage(m, layer)
		}
	}
	return out
}

func (s *Store) relocateVolume(m *Mount) {
	dir := s.data(m.Name)
	if _, err := os.Stat(dir); err != nil {
		if _, err := os.Stat(m.Source); err == nil {
			s.mu.Lock()
			s.leftBehind[m.Name] = m.Source
			s.mu.Unlock()
		}
	}
	m.Source = dir
	// Older versions resolved the links of a path with a subpath, so it need not begin with the former Source.
	if _, subpath, ok := strings.Cut(m.HostPath+"/", "/"+m.Name+"/_data/"); ok {
		m.HostPath = filepath.Join(dir, subpath)
	}
}

func relocateImage(m *Mount, layer func(string) string) {
	img := &Image{ID: m.Image.ID}
	for _, dir := range m.Image.Layers {
		img.Layers = append(img.Layers, layer(dir))
	}
	if slices.Equal(img.Layers, m.Image.Layers) {
		return
	}
	m.Image, m.Source = img, img.Layers[0]
	if m.HostPath != "" {
		m.HostPath = img.Layers[0]
	} else {
		m.Options = []string{"ro", "lowerdir=" + strings.Join(img.Layers, ":")}
	}
}
