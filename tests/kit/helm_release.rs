//! [`HelmRelease`]: the Helm chart as `helm template` renders it, with `tests/tools/kubelet.py` in place of a cluster.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::Value;

use crate::{CommandOutput, Installation, Process, extra_tool, program, repository};

/// The kinds of the chart's workloads. Each has a root directory with that name, and a script `KIND.sh` that starts it.
const WORKLOADS: [&str; 2] = ["Job", "StatefulSet"];

/// The migration job and one host's pod. Neither gets anything from the installation's environment.
pub struct HelmRelease<'a> {
    installation: &'a Installation,
}

impl<'a> HelmRelease<'a> {
    /// Gives each container what the image has.
    pub fn new(installation: &'a Installation) -> anyhow::Result<Self> {
        // A copy, because the pod's user may be unable to enter the repository.
        fs::copy(program::path(), installation.path("program"))?;
        for kind in WORKLOADS {
            let root = installation.path(kind);
            for directory in ["usr/bin", "etc/waybill", "var/lib/waybill"] {
                fs::create_dir_all(root.join(directory))?;
            }
            symlink(installation.path("program"), root.join("usr/bin/waybill"))?;
            fs::copy(repository().join("deploy/debian/waybill.toml"), root.join("etc/waybill/waybill.toml"))?;
        }
        Ok(Self { installation })
    }

    /// Sets one key of an object, as in `secret/NAME/KEY` or `configMap/NAME/KEY`. Pods see it after the next upgrade.
    pub fn put(&self, key: &str, content: &str) -> anyhow::Result<()> {
        let file = self.installation.path("objects").join(key);
        if let Some(object) = file.parent() {
            fs::create_dir_all(object)?;
        }
        Ok(fs::write(file, content)?)
    }

    /// Does what `helm upgrade --install` and the kubelet do: runs the job, and then updates the files of the host's
    /// pod. Returns the text of the hosts' template, whose change would replace that pod.
    pub fn upgrade(&self, values: &Value) -> anyhow::Result<String> {
        fs::write(self.installation.path("values.json"), values.to_string())?;
        let root = repository().display().to_string();
        let (helm, python) = (extra_tool("target/tools/helm/helm"), extra_tool("target/tools/python/bin/python"));
        let render = format!("{helm} template waybill {root}/deploy/helm/waybill -f values.json");
        let kubelet = format!("{python} {root}/tests/tools/kubelet.py");
        let script = format!(
            "{render} >rendered.yaml
             {kubelet} Job rendered.yaml objects Job >Job.sh
             /bin/sh Job.sh >&2
             {kubelet} StatefulSet rendered.yaml objects StatefulSet >StatefulSet.sh
             {render} --show-only templates/hosts.yaml"
        );
        Ok(self.installation.ok(&script).stdout)
    }

    /// Starts the host's container.
    pub fn start(&self) -> anyhow::Result<Process> {
        self.installation.start("exec /bin/sh StatefulSet.sh")
    }

    /// Runs `waybill` with these arguments in the host's pod, as `kubectl exec` does.
    pub fn exec(&self, arguments: &str) -> CommandOutput {
        self.installation.run(&format!("/bin/sh StatefulSet.sh {arguments}"))
    }

    /// Where a path of the host's container is on this machine. The text of `config` needs it.
    pub fn path(&self, inside: &str) -> String {
        format!("{}{inside}", self.installation.path("StatefulSet").display())
    }
}
