package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
)

func (r *release) writeArchives() error {
	for _, p := range r.platforms() {
		name := fmt.Sprintf("roost_%s_%s_%s", r.number(), p.os, p.arch)
		var packed bytes.Buffer
		zip, err := gzip.NewWriterLevel(&packed, r.gzipLevel())
		if err != nil {
			return err
		}
		w := tar.NewWriter(zip)
		for _, f := range r.contents(p) {
			text, err := os.ReadFile(f.from)
			if err != nil {
				return err
			}
			if err := w.WriteHeader(&tar.Header{Name: name + "/" + f.archived, Mode: int64(f.mode), Size: int64(len(text)), ModTime: r.time}); err != nil {
				return err
			}
			if _, err := w.Write(text); err != nil {
				return err
			}
		}
		if err := errors.Join(w.Close(), zip.Close(), r.write(name+".tar.gz", packed.Bytes())); err != nil {
			return err
		}
	}
	return nil
}

// gzipLevel returns the compression level of archives and packages.
func (r *release) gzipLevel() int {
	if r.trial {
		return gzip.BestSpeed
	}
	return gzip.DefaultCompression
}
