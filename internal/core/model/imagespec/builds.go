package imagespec

// BuiltAsLabel is on the images that deployments build. It lists their tags, separated by spaces. Nodes remove such an
// image once nothing needs it, unless it has another tag.
const BuiltAsLabel = "dev.skep.built-as"
