package imagecopies

import (
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api"
)

// OriginalsLabel lists, with commas, the digests that the image of an adopted service has had in registries.
const OriginalsLabel = "skep.adopted.image"

const (
	// maxOriginals bounds the requests to a registry that the label of a service can cause.
	maxOriginals = 8
	// stackImageLabel has the image of a service as its compose file names it.
	stackImageLabel = "com.docker.stack.image"
)

var validDigest = regexp.MustCompile(`^(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})$`)

// Originals returns the references under which a registry may have the pinned image of an adopted service. The copy that
// was taken from Docker has another digest, which no registry knows. Originals differ from image only in their digests,
// so the same credentials and the same rules for names apply to them.
func Originals(service *api.Annotations, image string) (refs []string) {
	name, pinned, _ := strings.Cut(image, "@")
	listed := service.GetLabels()[OriginalsLabel]
	if pinned == "" || listed == "" {
		return nil
	}
	// Skep 1.1 kept the label when `docker service update` gave the service another image.
	if written := service.GetLabels()[stackImageLabel]; written != "" && withTag(written) != withTag(name) {
		return nil
	}
	for d := range strings.SplitSeq(listed, ",") {
		ref := name + "@" + d
		if d != pinned && validDigest.MatchString(d) && !slices.Contains(refs, ref) && len(refs) < maxOriginals {
			refs = append(refs, ref)
		}
	}
	return refs
}

// OriginalsOf returns the Originals of the image of a spec, which may be nil.
func OriginalsOf(spec *api.ServiceSpec) []string {
	return Originals(spec.GetAnnotations(), spec.GetTask().GetContainer().GetImage())
}

func withTag(name string) string {
	if named, err := reference.ParseNormalizedNamed(name); err == nil {
		return reference.TagNameOnly(named).String()
	}
	return name
}
