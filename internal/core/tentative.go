package core

import "time"

// TentativeWait is the longest time for which a client waits because its slot is tentative. It is below 10 s, the shortest
// timeout among MQTT clients.
const TentativeWait = 8 * time.Second

// Tentative holds the slots that have just changed their owner because they looked empty. A group may have connected
// to the previous owner at the last moment, and the leader then takes the change back. Until that is decided, the new clients
// of these slots wait, and their open connections stay where they are.
type Tentative struct {
	Changes []SlotSet
}

// IsTentative reports whether the owner of a key may yet be taken back.
func (p *PoolView) IsTentative(k KeyHash) bool {
	if p.Tentative == nil {
		return false
	}
	for i := range p.Tentative.Changes {
		if p.Tentative.Changes[i].Contains(k) {
			return p.Table.Exception(k) == nil
		}
	}
	return false
}

// SlotSet is a set of the slots of a table with 1<<SlotBits slots.
type SlotSet struct {
	SlotBits uint8
	words    []uint64 // nil while the set is empty
}

// Add adds a slot to the set.
func (s *SlotSet) Add(slot uint32) {
	if s.words == nil {
		s.words = make([]uint64, (1<<s.SlotBits+63)/64)
	}
	s.words[slot/64] |= 1 << (slot % 64)
}

// Contains reports whether the set has the slot of a key.
func (s *SlotSet) Contains(k KeyHash) bool {
	slot := k >> (64 - s.SlotBits)
	return s.words != nil && s.words[slot/64]&(1<<(slot%64)) != 0
}

// IsEmpty reports whether the set has no slot.
func (s *SlotSet) IsEmpty() bool { return s.words == nil }
