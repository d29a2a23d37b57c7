package warning

// The codes of new images that would run on existing files. Both need consent.
const (
	// ImageOnFiles is for the files that tasks have written to an implicit volume, whose path is the Target.
	ImageOnFiles Code = "image-on-files"
	// LatestMoved is for the data of a protected service whose image changes only because the tag latest has moved.
	LatestMoved Code = "latest-moved"
)
