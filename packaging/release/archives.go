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
	for _, p := range platforms {
		name := fmt.Sprintf("roost_%s_%s_%s", r.number(), p.os, p.arch)
		var packed bytes.Buffer
		zip := gzip.NewWriter(&packed)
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
