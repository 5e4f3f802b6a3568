//! Exposes the client library's decoders to the fuzz targets, for the broker responses that a job reads.

use bytes::Bytes;
use krafka::__private::protocol::{self, RecordBatch, VersionedDecode};

pub fn decode_responses(version: i16, body: &Bytes) {
    fn decode<T: VersionedDecode>(version: i16, mut body: Bytes) {
        drop(T::decode_versioned(version, &mut body));
    }
    let decoders = [
        decode::<protocol::MetadataResponse>,
        decode::<protocol::DescribeClusterResponse>,
        decode::<protocol::DescribeConfigsResponse>,
        decode::<protocol::DescribeProducersResponse>,
        decode::<protocol::DescribeTransactionsResponse>,
        decode::<protocol::CreateTopicsResponse>,
        decode::<protocol::FindCoordinatorResponse>,
        decode::<protocol::InitProducerIdResponse>,
        decode::<protocol::ListOffsetsResponse>,
        decode::<protocol::ProduceResponse>,
        decode::<protocol::FetchResponse>,
        decode::<protocol::SaslAuthenticateResponse>,
    ];
    decoders.iter().for_each(|decode| decode(version, body.clone()));
    drop(RecordBatch::decode(&mut body.clone()));
}
