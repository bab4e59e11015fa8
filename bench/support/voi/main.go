// A C library around curve25519-voi, for bench/signatures.py. It verifies by ZIP-215, as pychain does.
package main

import "C"

import (
	"unsafe"

	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

var zip215 = &ed25519.Options{Verify: ed25519.VerifyOptionsZIP_215}

// item returns item i of a buffer whose items have the same size.
func item(buffer unsafe.Pointer, size, i C.long) []byte {
	return unsafe.Slice((*byte)(unsafe.Add(buffer, size*i)), size)
}

// verify_singly returns how many of the signatures are valid.
//
//export verify_singly
func verify_singly(keys, messages, signatures unsafe.Pointer, size, count C.long) (valid C.long) {
	for i := range count {
		if ed25519.VerifyWithOptions(item(keys, 32, i), item(messages, size, i), item(signatures, 64, i), zip215) {
			valid++
		}
	}
	return valid
}

// verify_batch returns count if all the signatures are valid, and 0 otherwise.
//
//export verify_batch
func verify_batch(keys, messages, signatures unsafe.Pointer, size, count C.long) C.long {
	// A table for each key would only cost time, because no key is used twice.
	batch := ed25519.NewBatchVerifierWithCapacity(int(count)).ForceNoPublicKeyExpansion()
	for i := range count {
		batch.AddWithOptions(item(keys, 32, i), item(messages, size, i), item(signatures, 64, i), zip215)
	}
	if !batch.VerifyBatchOnly(nil) {
		return 0
	}
	return count
}

func main() {}
