//! `remote`: passes a plugin's calls on to `waybill-remote`, which has the gate, the limits and the journal.
//!
//! Each operation runs there in its own task, so dropping a call here does not cancel the operation.

use wasmtime::component::Resource;
use waybill_remote::{Reader, Writer};

use super::State;
use super::convert::{entry, failure, found};
use crate::sandbox::bindings::remote::{
    ApiReply, ApiRequest, BodyPiece, Entry, Found, Host, HostReader, HostWriter, Sent,
};
use crate::sandbox::bindings::types::{Failure, Setting};

impl Host for State {}

impl HostReader for State {
    async fn stat(&mut self, reader: Resource<Reader>, name: String) -> wasmtime::Result<Result<Found, Failure>> {
        let reply = self.table.get(&reader)?.stat(&name).await;
        self.usage.request("stat", &name, &reply);
        Ok(reply.map(found).map_err(failure))
    }

    async fn entries(
        &mut self,
        reader: Resource<Reader>,
        directory: String,
        prefix: String,
        most: u32,
    ) -> wasmtime::Result<Result<Vec<Entry>, Failure>> {
        let reply = self.table.get(&reader)?.entries(&directory, &prefix, most).await;
        self.usage.request("entries", &directory, &reply);
        Ok(reply.map(|entries| entries.into_iter().map(entry).collect()).map_err(failure))
    }

    async fn read(
        &mut self,
        reader: Resource<Reader>,
        name: String,
        offset: u64,
        most: u32,
    ) -> wasmtime::Result<Result<Vec<u8>, Failure>> {
        let reply = self.table.get(&reader)?.read(&name, offset, most).await;
        self.usage.request("read", &name, &reply);
        Ok(reply.map_err(failure))
    }

    async fn ask(
        &mut self,
        reader: Resource<Reader>,
        route: String,
        request: ApiRequest,
    ) -> wasmtime::Result<Result<ApiReply, Failure>> {
        let reply = self.table.get(&reader)?.ask(&route, api_request(request)).await;
        self.usage.request("ask", &route, &reply);
        Ok(reply.map(api_reply).map_err(failure))
    }

    async fn drop(&mut self, reader: Resource<Reader>) -> wasmtime::Result<()> {
        self.table.delete(reader)?;
        Ok(())
    }
}

impl HostWriter for State {
    async fn make_directory(
        &mut self,
        writer: Resource<Writer>,
        name: String,
    ) -> wasmtime::Result<Result<(), Failure>> {
        let reply = self.table.get(&writer)?.make_directory(&name).await;
        self.usage.request("make-directory", &name, &reply);
        Ok(reply.map_err(failure))
    }

    async fn send(&mut self, writer: Resource<Writer>) -> wasmtime::Result<Result<Sent, Failure>> {
        let reply = self.table.get(&writer)?.send().await;
        self.usage.request("send", "", &reply);
        let sent = reply.map(|sent| Sent { temporary: sent.temporary, bytes: sent.bytes });
        Ok(sent.map_err(failure))
    }

    async fn publish(&mut self, writer: Resource<Writer>) -> wasmtime::Result<Result<(), Failure>> {
        let reply = self.table.get(&writer)?.publish().await;
        self.usage.request("publish", "", &reply);
        Ok(reply.map_err(failure))
    }

    async fn publish_over(&mut self, writer: Resource<Writer>) -> wasmtime::Result<Result<(), Failure>> {
        let reply = self.table.get(&writer)?.publish_over().await;
        self.usage.request("publish-over", "", &reply);
        Ok(reply.map_err(failure))
    }

    async fn put(
        &mut self,
        writer: Resource<Writer>,
        name: String,
        bytes: Vec<u8>,
    ) -> wasmtime::Result<Result<(), Failure>> {
        let reply = self.table.get(&writer)?.put(&name, bytes).await;
        self.usage.request("put", &name, &reply);
        Ok(reply.map_err(failure))
    }

    async fn chunks_to_stage(&mut self, writer: Resource<Writer>) -> wasmtime::Result<Result<u32, Failure>> {
        let reply = self.table.get(&writer)?.chunks_to_stage();
        self.usage.request("chunks-to-stage", "", &reply);
        Ok(reply.map_err(failure))
    }

    async fn stage(
        &mut self,
        writer: Resource<Writer>,
        route: String,
        request: ApiRequest,
    ) -> wasmtime::Result<Result<ApiReply, Failure>> {
        let reply = self.table.get(&writer)?.stage(&route, api_request(request)).await;
        self.usage.request("stage", &route, &reply);
        Ok(reply.map(api_reply).map_err(failure))
    }

    async fn commit(
        &mut self,
        writer: Resource<Writer>,
        request: ApiRequest,
    ) -> wasmtime::Result<Result<ApiReply, Failure>> {
        let reply = self.table.get(&writer)?.commit(api_request(request)).await;
        self.usage.request("commit", "", &reply);
        Ok(reply.map(api_reply).map_err(failure))
    }

    async fn drop(&mut self, writer: Resource<Writer>) -> wasmtime::Result<()> {
        self.table.delete(writer)?;
        Ok(())
    }
}

fn api_request(ApiRequest { arguments, content_type, body }: ApiRequest) -> waybill_remote::ApiRequest {
    let piece = |piece| match piece {
        BodyPiece::Literal(bytes) => waybill_remote::BodyPiece::Literal(bytes),
        BodyPiece::File => waybill_remote::BodyPiece::File,
    };
    waybill_remote::ApiRequest {
        arguments: arguments.into_iter().map(|Setting { name, value }| (name, value)).collect(),
        content_type,
        body: body.into_iter().map(piece).collect(),
    }
}

fn api_reply(reply: waybill_remote::ApiReply) -> ApiReply {
    let headers = reply.headers.into_iter().map(|(name, value)| Setting { name, value }).collect();
    ApiReply { status: reply.status, accepted: reply.is_accepted, headers, body: reply.body }
}
