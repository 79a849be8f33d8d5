package main

// settingsCases returns the cases for settings that most sites use: health checks, compression for browsers,
// verified tokens, and RSA certificates.
func settingsCases() []Case {
	return []Case{
		{Name: "checks-tcp", About: "default health checks of 1,000 nodes, no clients", Kind: Checking, Threads: 2, Nodes: 1000,
			Goal: Goal{CheckCPU, 1, 1}},
		{Name: "checks-http", About: "HTTP health checks of 1,000 nodes, no clients", Kind: Checking, Threads: 2, Nodes: 1000, HTTPChecks: true,
			Goal: Goal{CheckCPU, 1, 1}},
		{Name: "checks-pools-3k", About: "3,000 pools of two nodes with default health checks, no clients", Kind: Checking, Threads: 2,
			Pools: 3000, EarlySeconds: 10, Goal: Goal{CheckingCPU, 1.5, 1}, MoreGoals: []Goal{{CheckingMemory, 1.5, 1}, {EarlyCPU, 2, 1}}},

		{Name: "zstd-3k", About: "3 KiB of JSON compressed for a browser, 32 connections, one core", Pinned: true, Threads: 1, Conns: 32,
			Path: pathJSON3K, Gzip: true, Zstd: true, Goal: Goal{CPU, 1, 1}, MoreGoals: []Goal{{Size, 1.10, 1.10}}},
		{Name: "zstd-p99", About: "100 B GET at 1,000 req/s beside 32 browsers that download 4 KiB of JSON, two cores shared by all",
			Threads: 2, Conns: 256, Rate: 1000, Path: pathSmall, Gzip: true, Zstd: true, Downloads: 32, DownloadPath: jsonPrefix + "4k",
			Goal: Goal{P99, 1, 1}},
		{Name: "site-500", About: "the case realistic with its larger bodies as compressed JSON, at 500 req/s, one core", Pinned: true,
			Threads: 1, Conns: 32, Streams: 1, Rate: 500, Front: TLS, Realistic: true, Gzip: true, Zstd: true, Tuned: true, Longer: 3,
			Goal: Goal{CPU, 1.1, 1}, MoreGoals: []Goal{{Size, 1.10, 1.10}}},

		{Name: "jwt-rs256", About: "100 B keep-alive GET with the key in a verified RS256 token, 64 connections and tokens, one core", Pinned: true,
			Threads: 1, Conns: 64, Path: pathSmall, JWT: rs256, Goal: Goal{CPU, 0.5, 0.5}},
		{Name: "jwt-es256", About: "100 B keep-alive GET with the key in a verified ES256 token, 64 connections and tokens, one core", Pinned: true,
			Threads: 1, Conns: 64, Path: pathSmall, JWT: es256, Goal: Goal{CPU, 0.3, 0.3}},

		{Name: "header-sessions", About: "100 B keep-alive GET with a header as the key of a session, 64 connections, one core", Pinned: true,
			Threads: 1, Conns: 64, Path: pathSmall, Keeps: "sessions", Goal: Goal{CPU, 0.75, 0.60}},

		// These have no goals. Their costs are known and accepted; see docs/benchmarks.md.
		{Name: "rsa-handshake", About: "a full TLS 1.3 handshake (RSA-2048) per 100 B GET, 32 at once, one core", Front: TLS, RSA: true,
			Pinned: true, Threads: 1, Conns: 32, Path: pathSmall, PerRequest: true},
		{Name: "conversation", About: "50 KB POST to a pool that keeps conversations, 32 connections, one core", Pinned: true, Threads: 1,
			Conns: 32, Path: pathSmall, Post: 50_000, Keeps: "conversations", Goal: Goal{CPU, 1.1, 0.5}},
	}
}
