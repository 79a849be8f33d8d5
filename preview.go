package roost

// Preview is what a change would do. Slots and Pins go by [Table.Homes]. Moved, Others and To go by where this balancer sends requests
// first, so a node that it holds unhealthy has no keys and gets none.
type Preview struct {
	ETag  string   `json:"etag" doc:"If-Match for the real change: it fits until something else is changed, or the pool's table or usable nodes differ"`
	Lines []string `json:"lines" doc:"the same in sentences"`

	Slots []uint32   `json:"slots" doc:"slots of the next table whose homes change at once, in order"`
	Pins  []PinMoved `json:"pins" doc:"keys, pinned before or after, whose homes change at once"`

	InUse   int        `json:"in_use" doc:"keys that this balancer served in the last ten minutes; 0: all shares are of slots"`
	About   bool       `json:"about" doc:"numbers of keys are from a sample, and rounded"`
	Moved   KeyCount   `json:"moved" doc:"what gets another first home at once, or loses its last"`
	Others  KeyCount   `json:"others" doc:"the part of moved that neither leaves nor joins the node that is changed; for a pin, all but its key"`
	To      []NodeKeys `json:"to" doc:"where they go, most first"`
	Later   KeyCount   `json:"later" doc:"what leaves a draining node in steps"`
	InSteps bool       `json:"in_steps" doc:"the pool has moves: groups with connections follow later, and are not part of moved"`
}

// KeyCount is a part of a pool's keys in use.
type KeyCount struct {
	Keys  int     `json:"keys"`
	Share float64 `json:"share" doc:"0 to 1"`
}

// NodeKeys is what a node would get.
type NodeKeys struct {
	Node NodeID `json:"node"`
	KeyCount
}

// PinMoved has the homes of a key before and after a change, best first.
type PinMoved struct {
	Key    string   `json:"key" doc:"empty for a login of the web page, which may not list pins"`
	Before []NodeID `json:"before"`
	After  []NodeID `json:"after"`
}
