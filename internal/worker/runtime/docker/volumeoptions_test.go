package docker

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestVolumeOptions(t *testing.T) {
	for _, c := range []struct {
		options map[string]string
		want    string
	}{
		{nil, ""},
		{map[string]string{"type": "nfs", "device": ":/x", "o": "addr=a"}, ""},
		{map[string]string{"type": "nfs", "device": ":/x", "o": ""}, ""},
		{map[string]string{"mountpoint": "/x"}, `invalid option: "mountpoint"`},
		{map[string]string{"type": "nfs"}, `missing required option: "device"`},
		{map[string]string{"o": "size=5", "type": "tmpfs"}, `missing required option: "device"`},
		{map[string]string{"size": "10x"}, "invalid value for option size"},
		{map[string]string{"size": "10g"}, "quota size requested but no quota support"},
	} {
		err := CheckVolumeOptions(c.options)
		if c.want == "" != (err == nil) || err != nil && (!strings.HasPrefix(err.Error(), c.want) || model.KindOf(err) != model.Invalid) {
			t.Errorf("%v: %v, want %q", c.options, err, c.want)
		}
	}
}
