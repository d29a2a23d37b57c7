package copier

import (
	"context"
	"io"

	"github.com/skep-dev/skep/api/skepv1"
)

// ReadBlob writes a blob of an image that a node has, and returns its media type. The error is of kind NotFound if the
// node lacks it.
func (c *Copier) ReadBlob(ctx context.Context, nodeID, image, blob string, to io.Writer) (mediaType string, _ error) {
	_, err := c.relay(ctx, nodeID, &skepv1.OpenImageFileRequest{Image: image, File: blob}, func(part *skepv1.ImageFilePart) (err error) {
		if len(part.GetData()) > 0 {
			_, err = to.Write(part.GetData())
		} else if mediaType == "" {
			mediaType = part.GetMediaType()
		}
		return err
	})
	return mediaType, err
}

// OwnDigest returns the digest of the image with a name that was built or loaded on a node. The error is of kind
// NotFound if the node has none, or has pulled it.
func (c *Copier) OwnDigest(ctx context.Context, nodeID, name string) (digest string, _ error) {
	err := c.call(ctx, nodeID, &skepv1.ImageCall{Find: name}, func(part *skepv1.ImageFilePart) error {
		digest = part.GetFound().GetDigest()
		return nil
	})
	if err == nil && digest == "" {
		err = io.ErrUnexpectedEOF
	}
	return digest, err
}
