package hasys

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	api "hasys/client/v1"
)

// These errors classify a failure by what the caller can do about it. Test for them with errors.Is.
var (
	// Refused means that the request is invalid or unsafe and that nothing changed. Fix it instead of retrying.
	Refused = errors.New("refused")
	// Conflict is a refusal because the object changed since it was read. Read it again before deciding.
	Conflict = errors.New("conflict")
	// NotFound is a refusal because the object does not exist.
	NotFound = errors.New("not found")
	// Denied is a refusal because the caller lacks permission.
	Denied = errors.New("denied")
	// Relist is a refusal because a watch cannot resume from the requested version.
	Relist = errors.New("list again")
	// Unavailable means that there is no leader or that no server was reached. Nothing changed, and the same call may
	// succeed later.
	Unavailable = errors.New("unavailable")
	// NoMajority is a longer-lasting form of Unavailable, in which a majority of the members is missing.
	NoMajority = errors.New("no majority")
	// Unknown means that the response was lost and the change may have been applied. Read the state before retrying.
	Unknown = errors.New("unknown")
)

// Error describes a failure in one line: what failed, where, and how to fix it.
type Error struct {
	Text string
	// Faults lists the errors in an invalid input, each with its object and field.
	Faults []*api.Fault
	kinds  []error
}

func (e *Error) Error() string { return e.Text }

// Is reports whether the error belongs to the target class. It supports errors.Is.
func (e *Error) Is(target error) bool {
	for _, kind := range e.kinds {
		if kind == target {
			return true
		}
	}
	return false
}

func newError(text string, kinds ...error) *Error { return &Error{Text: text, kinds: kinds} }

// fromStatus converts the error of a failed call. A broken connection is Unknown, because the request may have been
// applied.
func fromStatus(err error, trailer metadata.MD) *Error {
	var clientErr *Error
	if errors.As(err, &clientErr) {
		return clientErr
	}
	grpcStatus := status.Convert(err)
	hasTrailer := func(key string) bool { return len(trailer.Get(key)) > 0 }
	switch grpcStatus.Code() {
	case codes.InvalidArgument:
		refusal := newError(grpcStatus.Message(), Refused)
		if data := trailer.Get("hasys-faults-bin"); len(data) > 0 {
			var faults api.Faults
			if proto.Unmarshal([]byte(data[0]), &faults) == nil {
				refusal.Faults = faults.Faults
			}
		}
		return refusal
	case codes.FailedPrecondition, codes.AlreadyExists, codes.ResourceExhausted:
		return newError(grpcStatus.Message(), Refused)
	case codes.PermissionDenied, codes.Unauthenticated:
		return newError(grpcStatus.Message(), Refused, Denied)
	case codes.Aborted:
		return newError(grpcStatus.Message(), Refused, Conflict)
	case codes.NotFound:
		return newError(grpcStatus.Message(), Refused, NotFound)
	case codes.OutOfRange:
		return newError(grpcStatus.Message(), Refused, Relist)
	case codes.Unimplemented:
		return newError("this server's version does not support the request: finish the upgrade first", Refused)
	case codes.Unavailable:
		if hasTrailer("hasys-no-majority") {
			return newError(grpcStatus.Message(), Unavailable, NoMajority)
		}
		if hasTrailer("hasys-nothing-changed") {
			return newError(grpcStatus.Message(), Unavailable)
		}
	}
	return newError(fmt.Sprintf("the response was lost: %s", grpcStatus.Message()), Unknown)
}
