package main

// Paths of the nodes in a Transfer case.
const (
	pathEndless = "/endless" // sends more than any client reads
	pathFile    = "/file"    // sends fileSize bytes, which a client reads only in part
	pathDeaf    = "/deaf"    // never reads the request body
)

const (
	transferConns   = 200
	transferSeconds = 4
	// slowRate is the rate at which a slow client reads, in bytes a second.
	slowRate = 200_000
	// endlessSize is the declared length of the bodies.
	endlessSize = 1 << 30
	// fileSize fits into the large buffer with which Roost frees a node.
	fileSize = 3_000_000
)

// transferCases returns the cases that measure the memory of slow transfers.
func transferCases() []Case {
	all := []Case{
		{Name: "transfer-down", About: "downloads at 200 KB/s", Path: pathEndless},
		{Name: "transfer-down-tls", About: "downloads at 200 KB/s over TLS 1.3", Path: pathEndless, Front: TLS},
		{Name: "transfer-down-h2", About: "downloads at 200 KB/s over HTTP/2 and TLS 1.3", Path: pathEndless, Front: TLS, Streams: 1},
		{Name: "transfer-down-ws", About: "WebSockets that are read at 200 KB/s", Path: pathEndless, Upgrade: true},
		{Name: "transfer-down-tcp", About: "downloads at 200 KB/s through a TCP relay", Path: pathEndless, Front: Relay},
		{Name: "transfer-up", About: "uploads that the node does not read", Path: pathDeaf},
		{Name: "transfer-up-h2", About: "uploads over HTTP/2 and TLS 1.3 that the node does not read", Path: pathDeaf, Front: TLS, Streams: 1},
	}
	for i := range all {
		c := &all[i]
		c.Kind = Transfer
		c.Threads = 2
		c.Conns = transferConns
		c.Tuned = true
		c.Goal = Goal{AllMemory, 1, 0.5}
	}
	// Roost spends memory on these downloads if it has enough, so only the limited case has a bar.
	file := Case{Name: "transfer-file", About: "downloads of 3 MB at 200 KB/s", Path: pathFile, Kind: Transfer, Threads: 2, Conns: transferConns, Tuned: true}
	file.Goal = Goal{Of: AllMemory}
	limited := file
	limited.Name = "transfer-file-128m"
	limited.About += ", while Roost has 128 MiB"
	limited.MemoryMiB = 128
	limited.Goal = Goal{AllMemory, 1, 0.5}
	return append(all, file, limited)
}
