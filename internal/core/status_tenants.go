package core

import "time"

// DirectoryStatus describes a pool's tenants file, and how it compares with those of the other balancers.
// It and DirectoryPeer have the names of their schemas in the released API.
type DirectoryStatus struct {
	File     string         `json:"file,omitempty"` // "" if only other balancers have one
	Entries  int            `json:"entries"`        // the valid lines
	ByNode   map[NodeID]int `json:"tenants"`        // their number on each node; held tenants count for the node with their data
	Held     int            `json:"held"`
	MoveWait time.Duration  `json:"move_wait_ns"`
	// HeldTenants has the first few of the held tenants, oldest first.
	HeldTenants []HeldTenant `json:"held_tenants,omitempty"`
	// Overdue has those of HeldTenants that have been held for longer than MoveWait.
	Overdue []HeldTenant `json:"overdue,omitempty"`
	// Fault is why new lines of the file do not apply. If Refused is set, no tenant is served either.
	Fault     string `json:"fault,omitempty"`
	Refused   bool   `json:"refused,omitempty"`
	IsStalled bool   `json:"stalled,omitempty"` // the fault is a read that does not end
	// Ignored describes the last few lines that were ignored within the past hour.
	Ignored []string `json:"ignored,omitempty"`
	// Peers has the balancers whose files have lines that this one lacks.
	Peers []DirectoryPeer `json:"peers,omitempty"`
}

// HeldTenant is a tenant whose last line is a hold.
type HeldTenant struct {
	Name  string    `json:"name"`
	Node  NodeID    `json:"node"`           // the node that has its data
	Hold  string    `json:"hold,omitempty"` // the name of the hold
	Since time.Time `json:"since"`          // when this process read the line
}

// DirectoryPeer compares another balancer's tenants file with this balancer's.
type DirectoryPeer struct {
	Member  MemberID  `json:"member"`
	Since   time.Time `json:"since"`
	Entries int       `json:"entries"`
	Differs bool      `json:"differs,omitempty"` // within the length that both files have
	// Blocked has the first few of the BlockedCount tenants that are not served here because of that file.
	Blocked      []string `json:"blocked,omitempty"`
	BlockedCount int      `json:"blocked_count,omitempty"`
	// BlocksAll is set if that file has holds or moves that could not be fetched.
	BlocksAll bool `json:"blocks_all,omitempty"`
}
