package main

// Scratch images have no CA bundle, so embed fallback roots, pinned by go.sum. A system or mounted
// bundle takes precedence.
import _ "golang.org/x/crypto/x509roots/fallback"
