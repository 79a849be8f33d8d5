package api

import "roost/internal/core"

// Certificates lists the certificates of a balancer's listeners.
type Certificates struct {
	ACME  *core.ACMEStatus  `json:"acme,omitempty" doc:"the automatic certificates; absent if no listener has acme"`
	Files []CertificateFile `json:"files" doc:"the certificate files of the listeners that Roost serves itself"`
}

// CertificateFile is a certificate that was read from a file.
type CertificateFile struct {
	core.CertStatus
	Listeners []string `json:"listeners"`
}
