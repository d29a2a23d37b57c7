// Package httpsadmin implements skepv1.HTTPSServer: the settings of the HTTPS router, and requests for certificates.
// It has no state of its own and contacts no authority; control/certificates acts on the records that it writes.
package httpsadmin
