//! What version 0.2.0 exported as `waybill::remote`.

pub use waybill_remote::{
    About, AuxiliaryName, Check, ConnectError, CreateError, DirectoryEndpoint, Endpoint, Fence, FenceRefused, Finding,
    Journal, Names, ObjectsEndpoint, Proof, PublishPermit as Licence, Reader, RemoteError, ScratchNames, SecretRef,
    Sending, Sent, ServerFacts, ServerVisibility as Seen, Session, SessionLimits, Sessions, SftpEndpoint, Shown,
    Standing, StoreAddress, Writer, WriterParts, check, choose_form, contradictions, findings, look, prove,
};

pub mod directory {
    pub use waybill_remote::directory::Session;
}

pub mod objects {
    pub use waybill_remote::objects::{Session, StoreAddress};
}

pub mod sftp {
    pub use waybill_remote::sftp::{Session, host_key_fault};

    pub mod normalise {
        pub use waybill_remote::sftp::normalise::{Malformed, reply, request};
    }
}

pub mod gate {
    pub use waybill_remote::gate::{Call, Gate, Grant, PublishPermit as Licence, Step};
}

pub mod recorded {
    pub use waybill_remote::recorded::{
        Answer, Content, Difference, Kept, Lack, RecordedEntry as Seen, Request, Server, Session, Size, Step, unfounded,
    };
}

pub mod simulated {
    pub use waybill_simulated::{
        Action, Appearance, Behaviour, Event, Fault, Gate, HardLink, Listing, Logged, No, RenameOver, RenameSteps,
        SftpServer, SimulatedError, When, Wire, resolve,
    };

    pub mod operations {
        pub use waybill_simulated::operations::{Answer, Done, Mode, Operation};
    }

    pub mod packets {
        pub use waybill_simulated::packets::{Request, packet, read, string};

        pub mod request {
            pub use waybill_simulated::packets::request::{
                ATTRS, CLOSE, DATA, EXTENDED, FSETSTAT, FSTAT, HANDLE, INIT, LSTAT, NAME, OPEN, OPENDIR, READ, READDIR,
                REALPATH, REMOVE, RENAME, SETSTAT, STAT, STATUS, VERSION, WRITE,
            };
        }
    }

    pub mod ssh {
        pub use waybill_simulated::ssh::{Line, Opened, PASSWORD, SshServer, USER};
    }
}
