// Package insight implements skepv1.InsightServer, behind `skep status`, `skep ls` and `skep explain`, and exports the
// health metrics.
//
// It combines the health model of core/status/health with the problems and notes of the features. While its manager is the
// leader, a Server keeps the nodes' reports and the times of recent changes in memory.
package insight
