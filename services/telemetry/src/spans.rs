//! Exports spans over OTLP. The export has its own tokio runtime, so a busy or blocked program
//! neither delays nor loses spans.

use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry::{Key, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider};
use tokio::runtime::{Builder, Runtime};
use tracing::{Level, Metadata};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use crate::environment::{self, ExportTarget};
use crate::watched::Watched;
use crate::{Error, Options, collector};

/// How long to wait at shutdown for the remaining spans to be exported. It allows for a slow
/// collector without delaying the exit too much.
const FINISH_WITHIN: Duration = Duration::from_secs(5);
/// The maximum number of spans that are queued while the collector is slow. A full queue takes
/// about 20 MB. Further spans are dropped, and the library counts them.
const QUEUE_SPANS: usize = 32_768;
/// The maximum number of spans in one export request. A collector accepts requests of up to 4 MiB.
const BATCH_SPANS: usize = 2_048;
/// How often spans are exported, which is how long it takes for a new trace to become visible.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// The prefix of the log targets of Berth's own crates. Only spans from those crates are exported.
/// Exporting the exporter's own HTTP/2 spans would cause an endless loop.
const BERTH_PREFIX: &str = "berth";
/// The prefix of the service name that the OpenTelemetry library uses if none is configured.
const UNKNOWN_SERVICE: &str = "unknown_service";

#[derive(Debug)]
pub(crate) struct Exporter {
    provider: SdkTracerProvider,
    runtime: Runtime,
}

#[derive(Default)]
pub(crate) struct Started {
    /// The running exporter, or `None` if spans are not exported.
    pub(crate) exporter: Option<Exporter>,
    /// The reason why spans are not exported although the environment variables ask for it, if any.
    pub(crate) error: Option<String>,
}

// === impl Started ===

impl Started {
    fn with(exporter: Exporter) -> Self {
        Self {
            exporter: Some(exporter),
            error: None,
        }
    }
}

// === impl Exporter ===

impl Exporter {
    /// Starts exporting spans to the endpoint in `options`, or else to the one in the `OTEL_*`
    /// variables. The collector does not have to be running yet.
    pub(crate) fn start(options: &Options) -> Result<Started, Error> {
        if environment::is_disabled() {
            return Ok(Started::default());
        }
        match &options.otlp_endpoint {
            Some(endpoint) if endpoint.is_empty() => Ok(Started::default()),
            Some(endpoint) => match Self::build(options, Some(endpoint)) {
                Ok(exporter) => Ok(Started::with(exporter)),
                Err(source) => Err(Error::Endpoint {
                    endpoint: endpoint.clone(),
                    source,
                }),
            },
            None => Ok(Self::from_environment(options)),
        }
    }

    /// Starts the exporter that the `OTEL_*` variables describe. An invalid setting disables the
    /// export, but does not stop the program. The variables may have been set for other programs
    /// too.
    fn from_environment(options: &Options) -> Started {
        let built = match environment::export_target() {
            ExportTarget::Nowhere => return Started::default(),
            ExportTarget::To(endpoint) => Self::build(options, endpoint.as_deref()),
            ExportTarget::Unsupported(reason) => Err(reason.into()),
        };
        built.map_or_else(
            |error| Started {
                exporter: None,
                error: Some(error.to_string()),
            },
            Started::with,
        )
    }

    fn build(
        options: &Options,
        endpoint: Option<&str>,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("berth-spans")
            .enable_all()
            .build()?;
        let connection = {
            let _inside = runtime.enter();
            let mut builder = SpanExporter::builder().with_tonic();
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint);
            }
            let is_plain = endpoint.is_none_or(|endpoint| endpoint.starts_with("http://"));
            let url = endpoint.filter(|endpoint| endpoint.contains("://"));
            if let Some((url, hosts_file)) = url.zip(options.hosts_file.as_deref()) {
                builder = builder.with_channel(collector::channel(url, hosts_file)?);
            } else if !is_plain {
                builder = builder.with_tls_config(environment::tls()?);
            }
            builder.build()?
        };
        let processor = BatchSpanProcessor::builder(Watched::new(connection))
            .with_batch_config(batches().build())
            .build();
        // The library reads its sampler from `OTEL_TRACES_SAMPLER`. By default, every trace that
        // starts in this process is recorded.
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor)
            .with_resource(resource(options))
            .build();
        Ok(Self { provider, runtime })
    }

    pub(crate) fn layer<S>(&self, options: &Options) -> impl Layer<S> + use<S>
    where
        S: tracing::Subscriber + for<'span> LookupSpan<'span> + Send + Sync,
    {
        let tracer = self.provider.tracer(options.service.clone());
        tracing_opentelemetry::layer()
            .with_tracer(tracer)
            .with_filter(filter_fn(should_export))
    }

    /// Exports the remaining spans, and shuts the exporter down. It does not wait for its runtime
    /// to stop, so it can be called from any thread.
    pub(crate) fn finish(self) -> Result<(), String> {
        let finished = self.provider.shutdown_with_timeout(FINISH_WITHIN);
        self.runtime.shutdown_background();
        finished.map_err(|error| error.to_string())
    }
}

/// Decides what is exported to the trace collector. Returns true for all spans of Berth's crates,
/// and for their events at level INFO or more severe.
///
/// This is independent of the log filter, and is used only if traces are exported.
fn should_export(metadata: &Metadata<'_>) -> bool {
    let is_wanted = metadata.is_span() || *metadata.level() <= Level::INFO;
    is_wanted && metadata.target().starts_with(BERTH_PREFIX)
}

/// Returns the batching settings: Berth's defaults, except where an `OTEL_BSP_*` variable is set.
fn batches() -> BatchConfigBuilder {
    let mut batches = BatchConfigBuilder::default();
    let is_free = |name: &str| environment::value(name).is_none();
    if is_free("OTEL_BSP_MAX_QUEUE_SIZE") {
        batches = batches.with_max_queue_size(QUEUE_SPANS);
    }
    if is_free("OTEL_BSP_MAX_EXPORT_BATCH_SIZE") {
        batches = batches.with_max_export_batch_size(BATCH_SPANS);
    }
    if is_free("OTEL_BSP_SCHEDULE_DELAY") {
        batches = batches.with_scheduled_delay(SEND_EVERY);
    }
    batches
}

/// Builds the OpenTelemetry resource from `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`. The
/// service's name and instance default to those in `options`.
fn resource(options: &Options) -> Resource {
    let configured = Resource::builder().build();
    let is_open = |key: &'static str| {
        let value = configured.get(&Key::from_static_str(key));
        value.is_none_or(|value| value.as_str().starts_with(UNKNOWN_SERVICE))
    };
    let mut builder = Resource::builder();
    if is_open("service.name") {
        builder = builder.with_service_name(options.service.clone());
    }
    if !options.instance.is_empty() && is_open("service.instance.id") {
        let instance = options.instance.clone();
        builder = builder.with_attribute(KeyValue::new("service.instance.id", instance));
    }
    builder.build()
}
